"""Moves an etcd with TLS, users, leases and history to Quorate, through the loss of all disks, and back to etcd."""

import json
import shutil
import signal
import threading
import time

import pytest
from rig import Cluster, Etcd, Process, RefusedError, b64, run, until
from rig.programs import from_debian

from .restoring import first_of_three, grow, restore_newest_backup

ROOT_USER = ("root", "migrating")
LEASES = 20
WRITERS = 4
WRITES_MAX = 100_000


class Load:
    """Clients that write new keys until `stop` or the end of the `with`, and note the revision and the time of each acknowledged write."""

    def __init__(self, node):
        self.node, self.stopped = node, threading.Event()
        self.revisions, self.times = {}, []
        self.threads = [threading.Thread(target=self.write, args=(number,), daemon=True) for number in range(WRITERS)]
        for thread in self.threads:
            thread.start()

    def write(self, writer):
        for number in range(WRITES_MAX):
            if self.stopped.wait(0.005):
                return
            key = b64(f"load/{self.node.port}/{writer}/{number}")
            extra = {"requestPut": {"key": b64("hot"), "value": key}} if number % 3 else {"requestDeleteRange": {"key": b64("hot")}}
            try:
                answer = self.node.call("kv/txn", success=[{"requestPut": {"key": key, "value": key}}, extra])
            except RefusedError:
                continue  # it was not acknowledged
            self.revisions[key] = int(answer["header"]["revision"])
            self.times.append(time.monotonic())

    def go_on(self):
        count = len(self.times)
        until("writes are acknowledged", lambda: len(self.times) > count + 100)

    def stop(self):
        self.stopped.set()
        for thread in self.threads:
            thread.join()

    def __enter__(self):
        return self

    def __exit__(self, *_):
        self.stop()


def new_etcd(folder):
    return Cluster(from_debian("etcd", "etcd-server"), folder, 1, flags=["--bcrypt-cost=4"], node_type=Etcd)[0]


def serve(node):
    node.restart()
    node.log_in(*ROOT_USER)


def put_many(node, prefix, numbers):
    """Writes keys, every 50th with a lease, and returns the revision."""
    for at in range(0, len(numbers), 100):
        leases = {number: 0 if number % 50 else 1 + number // 50 % LEASES for number in numbers[at : at + 100]}
        puts = [{"key": b64(f"{prefix}{number:07}"), "value": b64(f"{at:0200}"), "lease": lease} for number, lease in leases.items()]
        answer = node.call("kv/txn", success=[{"requestPut": put} for put in puts])
    return int(answer["header"]["revision"])


@pytest.fixture(params=[2000, pytest.param(100_000, marks=pytest.mark.long)], ids=lambda count: f"{count}-keys")
def etcd(request, folder, ca):
    keys, etcd = request.param, new_etcd(folder / "etcd")
    etcd.use_tls(ca)
    etcd.restart()
    for lease in range(1, LEASES + 1):
        etcd.call("lease/grant", ID=lease, TTL=7200 + lease)
    put_many(etcd, "app/", range(keys))
    compacted = put_many(etcd, "app/", range(0, keys, 7))
    etcd.etcdctl("del", "app/000001", "--prefix")
    etcd.etcdctl("compact", compacted + 1, "--physical")
    put_many(etcd, "app/", range(0, keys, 5))
    etcd.call("kv/put", key=b64("large"), value=b64("x" * 1_000_000))
    for line in (
        f"user add {':'.join(ROOT_USER)}", "user add reader:first", "user add by-certificate --no-password", "role add reads",
        "role grant-permission reads read app/ --prefix", "user grant-role reader reads", "auth enable",
    ):
        etcd.etcdctl(*line.split())
    etcd.log_in(*ROOT_USER)
    return etcd


@pytest.fixture
def imported(binary, folder, etcd):
    """A node with the contents of etcd's snapshot."""
    node = first_of_three(binary, folder / "imported")
    etcd.etcdctl("snapshot", "save", folder / "etcd.db")
    run(binary, "import", folder / "etcd.db", "--config", node.config)
    serve(node)
    return node


def patiently(ask, *arguments, **options):
    """A member that is catching up refuses for a moment."""
    return until(f"{arguments} succeeds", lambda: ask(*arguments, **options), despite=(RefusedError,))


def history(node, revision=0):
    """All keys with their revisions, versions and leases, and HashKV."""
    found = json.loads(patiently(node.etcdctl, "get", "", "--prefix", f"--rev={revision}", "-w=json"))
    revision = revision or found["header"]["revision"]
    hashed = json.loads(patiently(node.etcdctl, "endpoint", "hashkv", f"--rev={revision}", "-w=json"))[0]["HashKV"]
    return {"keys": found["kvs"], "revision": revision, "hash": hashed["hash"], "compacted": hashed["compact_revision"]}


def everything(node, revision=0):
    leases = {}
    for lease in patiently(node.call, "lease/leases")["leases"]:
        about = patiently(node.call, "lease/timetolive", ID=lease["ID"], keys=True)
        leases[lease["ID"]] = (about["grantedTTL"], sorted(about.get("keys", [])))
    users = [node.etcdctl(*line.split()) for line in ("user list", "user get reader", "role list", "role get reads")]
    return {**history(node, revision), "leases": leases, "users": users}


def differences(found, wanted):
    """Short enough to read, where pytest would compare megabytes."""
    return {name: f"{found.get(name)!s:.300} is not {value!s:.300}" for name, value in wanted.items() if found.get(name) != value}


def assert_reader_only_reads(node, password):
    assert node.etcdctl(f"--user=reader:{password}", "get", "app/0000002")
    with pytest.raises(RefusedError, match="permission denied"):
        node.etcdctl(f"--user=reader:{password}", "put", "app/a", 1)


def test_an_etcd_with_an_unknown_ca_is_refused(binary, folder, etcd):
    node = first_of_three(binary, folder)
    with pytest.raises(RefusedError, match="certificate"):
        run(binary, "import", "--follow", etcd.url, "--config", node.config)


def test_etcd_moves_to_three_nodes_under_load_and_no_write_is_lost(binary, folder, etcd):
    first, importer = first_of_three(binary, folder / "moved"), Process(folder / "import.log")

    def refuses_the_cutover():
        # The import runs only between acknowledged writes, so a stalled disk cannot make etcd look quiet.
        importer.pause()
        etcd.call("kv/put", key=b64("hot"))
        importer.resume()
        return "still takes writes" in importer.said()

    with Load(etcd) as before:
        importer.spawn(binary, "import", "--follow", etcd.url, "--config", first.config, "--output=json", *etcd.credentials)
        importer.says('"following"')
        before.go_on()
        compacted = max(list(before.revisions.values()))
        serve(etcd)
        importer.says('"following"', 2)
        # Only the second snapshot tells of most of this.
        etcd.call("auth/user/changepw", name="reader", password="second")
        etcd.call("lease/grant", ID=1000, TTL=9000)
        etcd.call("lease/revoke", ID=2)
        etcd.call("kv/compaction", revision=compacted)
        before.go_on()
        importer.signal(signal.SIGUSR1)
        until("the cutover is refused while clients write", refuses_the_cutover)
        before.go_on()
    importer.signal(signal.SIGUSR1)
    assert importer.exit_status() == 0
    assert '"verified"' in importer.said(), "the cutover compares HashKV"

    serve(first)
    with Load(first) as after:
        first.insist("chain", "resize", 3)
        cluster = grow(first)
        grown_at = time.monotonic()
        after.go_on()
    stopped_at = max(before.times)
    print(f"longest pause of writes, the cutover: {min(after.times) - stopped_at:.2f} s; on three nodes after {grown_at - stopped_at:.2f} s")

    wanted = everything(etcd)
    for node in cluster:
        assert not differences(everything(node, wanted["revision"]), wanted), node.number
    assert not differences(history(cluster[2], compacted + 5), history(etcd, compacted + 5))
    found = {kv["key"]: kv["mod_revision"] for kv in history(cluster[2])["keys"]}
    assert not differences(found, {**before.revisions, **after.revisions})
    assert_reader_only_reads(cluster[1], "second")


def test_a_snapshot_of_etcd_is_imported_and_the_same_writes_give_the_same_hash(etcd, imported):
    assert not differences(everything(imported), everything(etcd))
    # Quorate deletes so many keys with one entry. etcd hashes a store without keys in another way.
    for prefix in ("many/", ""):
        for node in (imported, etcd):
            revision = put_many(node, "many/", range(1, 2400, 2))
            node.etcdctl("compact", revision - 3, "--physical")
            node.etcdctl("del", prefix, "--prefix")
        ours, theirs = (node.etcdctl("endpoint", "hashkv").split()[-1] for node in (imported, etcd))
        assert ours == theirs, f"after a deletion of `{prefix}*`"


def test_a_cluster_that_lost_all_disks_comes_back_from_a_scheduled_backup_and_then_goes_back_to_etcd(binary, folder, imported):
    with Load(imported) as load:
        imported.insist("chain", "resize", 3)
        cluster = grow(imported)
        load.go_on()
    wanted, schedule = everything(imported), f'[backup]\nto = "{folder}/backups"\n'
    with cluster[2].config.open("a") as config:
        config.write(schedule)
    cluster[2].restart()
    until("there is a scheduled backup", lambda: cluster[2].metric("quorate_backup_successes_total"))
    cluster.kill()
    for node in cluster:
        shutil.rmtree(node.data)

    first = first_of_three(binary, folder / "restored", schedule)
    restore_newest_backup(first)
    first.log_in(*ROOT_USER)
    _, second, third = grow(first)
    assert not differences(everything(third), wanted)
    assert_reader_only_reads(second, "first")

    etcd, file = new_etcd(folder / "etcd-again"), folder / "back.db"
    second.etcdctl("snapshot", "save", file)
    assert json.loads(run("etcdctl", "snapshot", "status", file, "-w=json"))["revision"] == wanted["revision"]
    run("etcdctl", "snapshot", "restore", file, *etcd.identity())
    serve(etcd)
    assert not differences(everything(etcd), wanted)
    assert_reader_only_reads(etcd, "first")

    etcd.etcdctl("del", "", "--prefix")
    etcd.etcdctl("compact", put_many(etcd, "last/", range(3)), "--physical")
    etcd.etcdctl("snapshot", "save", file)
    assert json.loads(run(binary, "snapshot", "status", file, "--output=json"))["keys"] == 3, "etcd goes on writing and compacting that file"
