"""One member, from etcd's flags, variables and file."""

import json
import socket

import pytest
from rig import HOST, Client, Dev, Process, attempt, b64, free_port, run
from rig.namespaces import own_namespaces

READY = "ready to serve client requests"


@pytest.fixture
def port():
    return free_port((0, 1, 2))


def urls(port):
    """The settings that keep a member off the default ports."""
    client, peer = f"http://{HOST}:{port}", f"http://{HOST}:{port + 1}"
    return {"listen-client-urls": client, "advertise-client-urls": client, "listen-peer-urls": peer, "initial-advertise-peer-urls": peer}


def flags(settings):
    return [f"--{name}={value}" for name, value in settings.items()]


def start(folder, *words, **options):
    member = Process(folder / "member.log").spawn(*words, cwd=folder, **options)
    member.says(READY)
    return member


@pytest.mark.parametrize("source", ["flags", "variables", "file"])
def test_each_source_of_settings_has_its_effect(binary, folder, port, source):
    settings = {**urls(port), "name": "db1", "max-txn-ops": 2, "quota-backend-bytes": 123_456_789, "snapshot-count": 5}
    words, variables = flags(settings), {}
    if source == "variables":
        words, variables = [], {f"ETCD_{name.upper().replace('-', '_')}": str(value) for name, value in settings.items()}
    if source == "file":
        lines = ["# saved on Windows", *(f"{name}: {value}" for name, value in settings.items()), "wal-dir:", "client-transport-security:", "  cert-file:"]
        (folder / "etcd.yml").write_text("\r\n".join(lines), encoding="utf-8-sig")
        words, variables = ["--config-file", "etcd.yml"], {"ETCD_NAME": "ignored"}
    member, client = start(folder, binary, "etcd", *words, environment=variables), Client(binary, f"{HOST}:{port}")

    [listed] = client.call("cluster/member/list")["members"]
    assert (listed["name"], listed["clientURLs"], listed["peerURLs"]) == ("db1", [client.url], [settings["listen-peer-urls"]])
    assert client.call("maintenance/status")["dbSizeQuota"] == "123456789"
    puts = [{"request_put": {"key": b64(key)}} for key in "abc"]
    client.call("kv/txn", success=puts[:2])
    assert "too many operations" in client.request("POST /v3/kv/txn", {"success": puts}).text
    assert member.said().count("--snapshot-count is not needed") == 1

    assert member.stop() == 0
    own = folder / "db1.etcd/quorate.toml"
    own.write_text(own.read_text().replace("[bounds]", "[bounds]\ncache_bytes = 7_000_000"))
    start(folder, binary, "etcd", *words, environment=variables)
    assert client.etcdctl("get", "a", "z", "--keys-only").split() == ["a", "b"]
    assert "cache_bytes = 7000000" in own.read_text()


@pytest.mark.parametrize(
    ("flag", "advice"),
    [
        ("--discovery-srv=example.org", "list the members in --initial-cluster"),
        ("--force-new-cluster", "quorate recover"),
        ("--nmae=db1", "etcd has no flag --nmae"),
        ("--max-txn-ops=many", "write a whole number"),
        ("--max-request-bytes=0", "request_bytes_max"),
        ("false", "--auto-tls=false"),
        ("--initial-cluster=other=http://127.0.0.1:9", "no member `default`"),
        ("--initial-cluster-state=existing", "etcdctl member add"),
    ],
)
def test_what_cannot_be_done_is_refused_with_advice(etcd, folder, port, flag, advice):
    done = attempt(etcd, *flags(urls(port)), flag, cwd=folder)
    assert done.returncode != 0
    assert advice in done.stderr
    assert not (folder / "default.etcd").exists()


def test_settings_on_which_etcd_starts_give_a_warning_at_most(etcd, folder, port):
    odd = {"client-cert-auth": True, "auto-compaction-mode": "revision", "auto-compaction-retention": "1h", "max-request-bytes": 52_428_800}
    (folder / "etcd.json").write_text(json.dumps({**urls(port), **odd})[:-1] + ', "quota-backend-bytes": 8.589934592e+09}')
    said = start(folder, etcd, "--config-file=etcd.json").said()
    for warning in ("no client is asked for a certificate", "nothing is compacted", "--max-request-bytes is lowered to 16777216"):
        assert warning in said
    assert Client("", f"{HOST}:{port}").call("maintenance/status")["dbSizeQuota"] == "8589934592"


def test_clients_are_told_the_version_that_is_set(etcd, folder, port):
    assert run(etcd, "--version").startswith("etcd Version: 3.7.")
    client = Client("", f"{HOST}:{port}")
    for words, version in (([], "3.7.0"), (["--etcd-version", "3.5.24"], "3.5.24")):
        with start(folder, etcd, *flags(urls(port)), *words):
            assert client.call("maintenance/status")["version"] == client.do("GET /version").json()["etcdserver"] == version


def test_the_log_goes_where_the_flags_say(etcd, folder, port):
    member = Process(folder / "member.log").spawn(etcd, *flags(urls(port)), "-log-outputs", "own.log", "--log-format=json", cwd=folder)
    log = folder / "own.log"
    member.wait_until("it is ready", lambda: log.exists() and READY in log.read_text())
    assert member.stop() == 0
    assert member.said() == ""
    assert all(json.loads(line) for line in log.read_text().splitlines())


@pytest.mark.root
def test_it_listens_on_all_its_urls_and_warns_of_plain_text(etcd, folder, ca):
    listen = f"http://0.0.0.0:2379,https://localhost:2479,unix://localhost:2579,unix://{folder}/etcd.sock"
    words = [etcd, "--listen-client-urls", listen, f"--cert-file={ca.cert('server')}", f"--key-file={ca.key('server')}"]
    with own_namespaces():
        start(folder, *words).kill()  # its sockets stay behind
        member = start(folder, *words)
        Client("", f"{HOST}:2379").etcdctl("put", "a", "one")
        assert Client("", "[::1]:2379").do("GET /v1/kv/a").text == "one"
        assert run("curl", "-sS", "--noproxy", "*", "--cacert", ca.cert(), "https://localhost:2479/v1/kv/a") == "one"
        assert Client("", f"{HOST}:2479").request("GET /v1/kv/a").status != 200
        assert run("etcdctl", "--endpoints=unix://localhost:2579", "get", "a", "--print-value-only", cwd=folder) == "one"
        assert run("curl", "-sS", "--unix-socket", folder / "etcd.sock", "http://localhost/v1/kv/a") == "one"
        assert any("WARN" in line and ":2379" in line for line in member.said().splitlines())


@pytest.mark.root
def test_without_flags_only_this_machine_reaches_it_and_dev_listens_beyond_when_asked(binary, etcd, folder):
    with own_namespaces():
        run("ip", "address", "add", "192.0.2.1/32", "dev", "lo")
        with start(folder, etcd):
            assert run("etcdctl", "put", "a", "one") == "OK"
            with pytest.raises(ConnectionRefusedError):
                socket.create_connection(("192.0.2.1", 2379))
        dev = Dev(binary, folder, 1, flags=["--listen", "0.0.0.0"], base_port=2379).up()
        assert Client(binary, "192.0.2.1:2379").etcdctl("put", "a", "two") == "OK"
        assert "anybody who reaches 0.0.0.0" in dev.process.said()
