"""A cluster on several machines that is founded, grown and mended with etcd's files and commands only."""

import json
import re
import shutil
import time

import pytest
from rig import ROOT, Client, Network, Process, RefusedError, attempt, run, until
from rig.programs import CACHE, from_conda, from_debian

pytestmark = pytest.mark.root
READY = "ready to serve client requests"


class Machine(Client, Process):
    """It runs the program as Debian's unit does: with no flag, and with the variables of /etc/default/etcd."""

    def __init__(self, etcd, folder, network, at, scheme):
        self.etcd, self.name, self.prefix = etcd, f"infra{at}", network.prefix(at)
        self.data, self.file, self.peer = folder / self.name, folder / f"{self.name}.default", f"{scheme}://{network.address(at)}:2380"
        Client.__init__(self, "", f"{network.address(at)}:2379")
        Process.__init__(self, folder / f"{self.name}.log")

    def fill_in(self, lines):
        debian = CACHE / "debian/etcd-server/etc/default/etcd"
        own = [f'ETCD_LISTEN_PEER_URLS="{self.peer}"', f'ETCD_LISTEN_CLIENT_URLS="{self.url},http://127.0.0.1:2379"', f'ETCD_ADVERTISE_CLIENT_URLS="{self.url}"']
        own += ['ETCD_PEER_AUTO_TLS="true"'] if self.peer.startswith("https") else []
        self.file.write_text("\n".join([debian.read_text() if debian.exists() else "", *own, *lines, ""]))

    def start(self):
        unit = {"ETCD_NAME": "the-host-name", "ETCD_DATA_DIR": str(self.data)}
        self.spawn(*self.prefix, "sh", "-ac", '. "$0" && exec "$1" $DAEMON_ARGS', self.file, self.etcd, environment=unit)

    def members(self):
        return {row.get("name"): row for row in json.loads(self.etcdctl("member", "list", "-w", "json"))["members"]}

    def id_of(self, other):
        return f"{self.members()[other.name]['ID']:x}"

    def add(self, other, *flags):
        printed = self.etcdctl("member", "add", other.name, f"--peer-urls={other.peer}", *flags)
        other.fill_in(re.findall(r"^ETCD_.*", printed, re.MULTILINE))

    def has_copy(self, key):
        return self.etcdctl("get", key, "--consistency=s", "--print-value-only") == "yes"


@pytest.fixture
def machines(etcd, folder, scheme):
    """Three members that serve, and a fourth machine."""
    from_debian("etcd", "etcd-server")
    with Network(4) as network:
        machines = [Machine(etcd, folder, network, at, scheme) for at in range(4)]
        first = ",".join(f"{one.name}={one.peer}" for one in machines[:3])
        cluster = [f'ETCD_INITIAL_CLUSTER="{first}"', 'ETCD_INITIAL_CLUSTER_STATE="new"', 'ETCD_INITIAL_CLUSTER_TOKEN="etcd-cluster-1"']
        for one in machines[:3]:
            one.fill_in([f'ETCD_NAME="{one.name}"', f'ETCD_INITIAL_ADVERTISE_PEER_URLS="{one.peer}"', *cluster])
            one.start()
        for one in machines[:3]:
            one.says(READY)
        machines[0].etcdctl("put", "early", "yes")
        yield machines


def writes(machine):
    until(f"{machine.name} takes a write", lambda: machine.etcdctl("put", "late", "yes"), despite=(RefusedError,))


@pytest.mark.parametrize("scheme", ["http"])
def test_a_learner_is_promoted_and_a_member_is_replaced(machines):
    first, second, third, fourth = machines
    assert {name: row["clientURLs"] for name, row in third.members().items()} == {one.name: [one.url] for one in machines[:3]}

    first.add(fourth, "--learner")
    learner = f"{first.members()[None]['ID']:x}"
    with pytest.raises(RefusedError, match="can only promote a learner member which is in sync"):
        first.etcdctl("member", "promote", learner)
    fourth.start()
    fourth.says(READY)
    assert second.members()[fourth.name]["isLearner"]
    assert fourth.metric("etcd_server_is_learner") == 1
    second.etcdctl("member", "promote", learner)
    assert not any(row.get("isLearner") for row in second.members().values())
    with pytest.raises(RefusedError, match="can only promote a learner member"):
        first.etcdctl("member", "promote", learner)

    second.etcdctl("member", "remove", second.id_of(first))
    assert first.exit_status() == 0
    first.start()
    first.exit_status()
    assert "removed" in first.said()
    shutil.rmtree(first.data)
    second.add(first)
    first.start()
    first.says(READY)
    assert sorted(first.members()) == [one.name for one in machines]

    second.kill()
    writes(first)
    assert first.has_copy("early")
    assert fourth.has_copy("early")


@pytest.mark.parametrize("scheme", ["http", "https"])
def test_a_dead_member_is_replaced_and_one_that_lost_its_disk_founds_nothing(machines):
    first, second, third, fourth = machines
    gone = first.id_of(third)
    third.kill()
    writes(first)
    first.etcdctl("member", "remove", gone)
    time.sleep(2)  # a change of the CA would begin now
    first.add(fourth)
    fourth.start()
    fourth.says(READY)

    second.kill()
    shutil.rmtree(second.data)
    second.start()  # its file says `new`, and names the member that is gone
    second.says(READY)
    assert second.has_copy("early")
    assert sorted(second.members()) == [first.name, second.name, fourth.name]


@pytest.mark.parametrize("scheme", ["http"])
def test_a_stranger_is_told_how_to_join(machines):
    first, *_, fourth = machines
    fourth.fill_in([f'ETCD_NAME="{fourth.name}"', f'ETCD_INITIAL_CLUSTER="{first.name}={first.peer},{fourth.name}={fourth.peer}"'])
    fourth.start()
    assert fourth.exit_status() != 0
    assert "etcdctl member add" in fourth.said()


@pytest.mark.long
def test_the_compose_file_runs_three_nodes_in_the_files_of_the_image(binary, folder):
    """Compose reads the file. The test stands in for the engine: each service gets a network, its name, and the image as its root."""
    container = ROOT / "packaging/container"
    compose = [from_conda("docker-compose", "docker-compose"), "--file", container / "compose.yaml", "config", "--format=json"]
    services = json.loads(run(*compose))["services"]
    image = dict(re.findall(r"^([A-Z]+) (.*)", (container / "Containerfile").read_text(), re.MULTILINE))
    enter = f'mount -t proc proc "$0/proc" && mount --bind /dev "$0/dev" && exec chroot --userspec={image["USER"]} "$0" "$@"'
    with Network(len(services)) as network:
        checks = []
        for at, (name, service) in enumerate(services.items()):
            root = folder / name
            run(container / "rootfs.sh", binary, root)
            run("mkdir", root / "proc", root / "dev")
            (root / "etc/hosts").write_text("".join(f"{network.address(place)} {host}\n" for place, host in enumerate(services)))
            inside = [*network.prefix(at), "unshare", "--mount", "sh", "-c", enter, root, "/usr/bin/quorate"]
            variables = {**dict([image["ENV"].split("=")]), **service["environment"]}
            Process(folder / f"{name}.log").spawn(*inside, *service["command"], environment=variables)
            checks.append([*inside, *service["healthcheck"]["test"][2:]])
        until("all are healthy", lambda: all(attempt(*check).returncode == 0 for check in checks))
        Client("", f"{network.address(0)}:2379").etcdctl("put", "a", "one")
        assert Client("", f"{network.address(2)}:2379").do("GET /v1/kv/a").text == "one"
