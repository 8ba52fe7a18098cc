"""Tests for the throwaway Debian that `test_packages.py` boots. In their order, they install the package, use it under systemd, and remove it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest
import rolling
from rig import Cluster, Node, run, until

TRIAL = Path("/trial")
UNITS = Path("/run/systemd/system")
PROGRAM = "/usr/bin/quorate"
INSTALL = f"dpkg --install {TRIAL}/quorate.deb"


@pytest.fixture(scope="module", autouse=True)
def files_before() -> set[str]:
    assert (TRIAL / "quorate.deb").exists(), "these tests change the whole machine: run test_packages.py"
    return files()


def sh(command: str) -> str:
    return run("bash", "-eo", "pipefail", "-c", command, timeout=200)


def unit(name: str) -> str:
    """A property of the service."""
    return sh(f"systemctl show quorate --value --property {name}")


def files() -> set[str]:
    return set(sh("find / -xdev -not -path '/trial/*' -not -path '/var/log/*' -not -path '/var/lib/dpkg/*'").splitlines())


def has_its_data() -> None:
    until("the key can be read", lambda: sh("quorate get greeting --print-value-only || true") == "hello")


def holders_of_jlb() -> list[str]:
    status = json.loads(sh("quorate jlb status --output json || true") or '{"services": []}')
    return [holder for service in status["services"] for holder in service["held_by"]]


def test_it_installs_without_starting() -> None:
    sh(INSTALL)
    assert unit("ActiveState") == "inactive"
    assert sh("stat -c %a /etc/default/quorate") == "600"
    assert sh("systemd-analyze verify --man=no quorate.service quorate-proxy.service quorate-jlb.service 2>&1") == ""
    assert "found" in sh("zcat /usr/share/man/man1/quorate-serve.1.gz")
    sh("source /usr/share/bash-completion/completions/quorate; complete -p quorate")


def test_it_starts_with_the_example() -> None:
    sh("install -m 640 -g quorate /usr/share/quorate/quorate.toml /etc/quorate.toml; systemctl enable --now quorate")
    until("the node serves", lambda: unit("StatusText") == "serving")
    until("a key is written", lambda: sh("quorate put greeting hello || true") == "OK")
    assert sh("stat -c '%U %a' /var/lib/quorate") == "quorate 700"
    sh("systemctl reload quorate")
    has_its_data()
    assert unit("NRestarts") == "0"


def test_a_role_of_jlb_joins_restarts_and_leaves() -> None:
    sh("ip link add eth0 up type veth peer name eth1; ip link set eth1 up; ip address add 10.0.0.5/24 dev eth0")
    sh("""echo 'QUORATE_JLB_ARGS="--address 10.0.0.5"' >> /etc/default/quorate-jlb""")
    for verb, times in (("start", 1), ("restart", 2)):
        sh(f"systemctl {verb} quorate-jlb@tracker")
        sh(f"for _ in $(seq 100); do (($(quorate events --kind jlb.joined | grep -c 10.0.0.5) == {times})) && exit; sleep 0.1; done; false")
    sh("systemctl stop quorate-jlb@tracker")
    assert "10.0.0.5" not in sh("quorate jlb status")


def test_a_machine_of_jlb_runs_from_its_file_and_holds_its_address() -> None:
    sh("""echo 'QUORATE_JLB_ARGS=""' >> /etc/default/quorate-jlb""")
    sh("quorate jlb init --machines 10.0.0.5 --serve 10.0.0.100:80")
    sh("systemd-run --collect --unit greeter quorate jlb greet trial")
    for verb in ("enable --now", "restart"):
        sh(f"systemctl {verb} quorate-jlb")
        until("the machine holds the address", lambda: holders_of_jlb() == ["10.0.0.5"])
    sh("systemctl stop quorate-jlb greeter")
    assert sh("systemctl show quorate-jlb --value --property Result") == "success"
    sh("quorate jlb clean; rm /etc/quorate/jlb.toml")


def test_it_is_restarted_by_the_watchdog() -> None:
    fed = unit("WatchdogTimestampMonotonic")
    until("the node feeds the watchdog", lambda: unit("WatchdogTimestampMonotonic") != fed)
    sh("systemctl kill --signal STOP quorate")
    until("systemd restarts the node", lambda: unit("NRestarts") == "1")
    has_its_data()


def test_it_is_restarted_by_a_new_package() -> None:
    before = unit("MainPID")
    sh(INSTALL)
    assert unit("MainPID") not in (before, "0")
    has_its_data()


def test_it_stops_in_good_order() -> None:
    sh("systemctl stop quorate")
    assert (unit("Result"), unit("ExecMainStatus")) == ("success", "0")
    sh("systemctl start quorate")
    has_its_data()


def test_it_starts_from_a_snapshot_that_root_restored() -> None:
    sh(f"quorate snapshot save {TRIAL}/backup.db; systemctl stop quorate; find /var/lib/quorate -mindepth 1 -delete")
    sh(f"quorate snapshot restore {TRIAL}/backup.db --config /etc/quorate.toml")
    sh("install -m 640 -g quorate /var/lib/quorate/quorate.toml /etc/quorate.toml; systemctl start quorate")
    has_its_data()


class Service(Node):
    """With the old program it is started by hand, as root. With the new one it runs under a copy of the packaged unit with other paths."""

    def start(self, *flags: object) -> None:
        if self.binary != PROGRAM:
            super().start(*flags)
            return
        self.popen = self.group = None
        text = Path("/lib/systemd/system/quorate.service").read_text().replace("/etc/quorate.toml", str(self.config))
        text = text.replace("StateDirectory=quorate", f"StateDirectory={self.data.relative_to('/var/lib')}")
        (UNITS / f"node{self.number}.service").write_text(text)
        sh(f"systemctl daemon-reload; systemctl start node{self.number}")

    def stop(self) -> int:
        if self.binary != PROGRAM:
            return super().stop()
        sh(f"systemctl stop node{self.number}")
        return 0


def test_it_upgrades_a_cluster_under_load() -> None:
    cluster = Cluster(str(TRIAL / "old"), "/var/lib/cluster", settings=rolling.SETTINGS, node_type=Service)
    rolling.upgrade(cluster, PROGRAM)
    for node in cluster:
        node.stop()
    sh(f"rm -r {cluster.folder}")


def test_a_purge_leaves_only_the_data_and_its_configuration(files_before: set[str]) -> None:
    pid = unit("MainPID")
    sh("dpkg --purge quorate")
    assert not Path(f"/proc/{pid}").exists()
    assert {name for name in files() - files_before if not name.startswith("/var/lib/quorate/")} == {"/var/lib/quorate", "/etc/quorate.toml"}
    sh(f"{INSTALL}; systemctl start quorate")
    has_its_data()
