"""`quorate debug bundle`: what it has, what it must not have, and that it needs no majority."""

import base64
import json
import secrets
import signal
import tarfile
import threading
from collections import defaultdict
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest
from rig import HOST, Cluster, b64, run, until

#: A random text for each name, which is also a valid key of gossip.
CANARIES = defaultdict(lambda: secrets.token_hex(32))
ACTIVITY = "arn:aws:states:us-east-1:000000000000:activity:"
OF_EACH_NODE = ("release.json", "config.toml", "log.txt", "metrics.txt", "nodes.json", "chains.json", "flight/keyspace-0.txt")


class Refuser(BaseHTTPRequestHandler):
    """Stands for S3, Lambda and PostgreSQL."""

    def do_GET(self):
        self.send_error(403)

    def log_message(self, *_):
        pass


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    with ThreadingHTTPServer((HOST, 0), Refuser) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        address = f"{HOST}:{server.server_port}"
        settings = f"""gossip_keys = ["{CANARIES['gossip key']}"]
            auth.bcrypt_cost = 4
            peer_tls.secret = "{CANARIES['secret of the CA']}"
            backup.to = "s3://vault/prod"
            backup.s3.endpoint = "http://me:{CANARIES['password in a URL']}@{address}"
            backup.s3.access_key_id = "{CANARIES['access key of S3']}"
            backup.s3.secret_access_key = "{CANARIES['secret of S3']}"
            workflows.lambda_endpoint = "http://{address}/{CANARIES['path of a URL']}"
            workflows.connections.shop.origins = ["http://{address}"]
            workflows.connections.shop.username = "shop"
            workflows.connections.shop.password = "{CANARIES['password of a connection']}"
            workflows.connections.shop.headers.X-Api-Key = "{CANARIES['key of a connection']}"
            workflows.databases.words = "host={HOST} port={server.server_port} user=app password={CANARIES['password of PostgreSQL']}"
            workflows.databases.url = "postgresql://app:{CANARIES['URL of PostgreSQL']}@{address}/app"
        """
        cluster = Cluster(binary, module_folder, settings=settings, flags=["--log-level=debug", "--log-slow-request=1ms"])
        for node in cluster:
            node.environment["AWS_SESSION_TOKEN"] = CANARIES["variable"]
        cluster.up().enable_auth(CANARIES["password of root"])
        yield cluster
        server.shutdown()


def bundle(node, name):
    """What the command said, and the files without their common folder."""
    path = node.cluster.folder / name
    done = node.attempt("debug", "bundle", path, "--output=json")
    assert done.returncode == 0, done.stderr
    with tarfile.open(path) as archive:
        return done, {member.name.split("/", 1)[1]: archive.extractfile(member).read() for member in archive}


def disguises(secret):
    """The secret as it is, in hexadecimal, as a list of numbers, and in base64 at each of the three possible offsets."""
    yield from (secret, secret.hex().encode(), secret.hex().upper().encode(), str(list(secret))[1:-1].encode())
    for encode in (base64.b64encode, base64.urlsafe_b64encode):
        yield from (encode(secret[offset:][:15]) for offset in range(3))


def plant_values(node):
    for kind in ("chain", "quorum", "gossip"):
        node.insist("keyspace", "create", kind, "--prefix", f"{kind}/", "--replication", kind)
    for prefix in ("", "chain/", "quorum/", "gossip/"):
        node.insist("put", f"{prefix}{CANARIES['name of a key']}", CANARIES["value"])
    refused = {"serial": 1, "severity": "error", "kind": "service.refused", "message": "web is refused", "reason": CANARIES["setting of a service"]}
    node.do("POST /v1/events", {"source": {"daemon": "proxy", "name": "edge"}, "events": [refused]})
    mistake = CANARIES["mistake"]
    for request, body in (
        ("POST /v1/txn", {"then": [f"frobnicate {mistake}"]}), ("POST /v3/kv/put", {"key": b64("a"), "lease": mistake}), (f"GET /v1/{mistake}", None),
        (f"GET /v1/kv?limit={mistake}", None), ("POST /v1/login", {"name": mistake, "password": mistake}), ("POST /v1/users", {mistake: mistake}),
    ):
        assert 400 <= node.request(request, body).status < 500


def park_a_compensation(node):
    """Its reason quotes a worker, and so gets into the log."""
    undo = {"Resource": f"{ACTIVITY}undo", "Retry": [{"ErrorEquals": ["States.ALL"], "MaxAttempts": 0}]}
    task = {"Type": "Task", "Resource": f"{ACTIVITY}do", "TimeoutSeconds": 600, "Compensate": undo, "Next": "Fail"}
    definition = node.cluster.folder / "saga.json"
    definition.write_text(json.dumps({"StartAt": "Do", "States": {"Do": task, "Fail": {"Type": "Fail", "Cause": CANARIES["definition"]}}}))
    node.insist("workflow", "create", "saga", definition)
    node.insist("workflow", "start", "saga", json.dumps({"card": CANARIES["input"]}), "--name", "first")
    for activity, script in (("do", f"echo {CANARIES['output']}"), ("undo", f"echo {CANARIES['cause']} >&2; exit 1")):
        run(node.binary, "worker", activity, "--count=1", f"--endpoints={node.address}", *node.credentials, "--", "sh", "-c", script)
    node.says("is parked")
    assert CANARIES["cause"] not in node.said()


def reload_a_wrong_file(node):
    """The error quotes the file."""
    right = node.config.read_text()
    node.config.write_text(right.replace("gossip_keys = [", f'gossip_keys = "{CANARIES["misplaced key"]}" # '))
    node.signal(signal.SIGHUP)
    node.says(CANARIES["misplaced key"])
    node.config.write_text(right)


def test_a_bundle_has_all_nodes_and_no_secret_or_value(cluster):
    node = cluster[0]
    plant_values(node)
    park_a_compensation(node)
    reload_a_wrong_file(cluster[1])
    given = {"token": node.token, "access key": node.quorate("user", "create-key", "root").split(":")[1]}
    given["ticket"] = json.loads(node.quorate("node", "ticket", "--output=json"))["ticket"][-40:]
    (cluster[2].data / "flight.txt").write_text("7 Step 1 2\n")
    node.says("the scheduled backup to s3://vault/prod failed")

    done, files = bundle(node, "whole.tar.gz")
    assert (json.loads(done.stdout)["nodes"], json.loads(files["manifest.json"])["missing"]) == ([1, 2, 3], [])
    for number in (1, 2, 3):
        own = {name: files[f"node-{number}/{name}"].decode() for name in OF_EACH_NODE}
        assert f"node {number} of cluster" in own["log.txt"] and "DEBUG" in own["log.txt"]
        assert f"node = {number}\n" in own["config.toml"] and 'to = "s3://vault/prod"' in own["config.toml"]
        assert " Durable " in own["flight/keyspace-0.txt"] and "quorate_feature_level" in own["metrics.txt"]
        assert json.loads(own["chains.json"])["asked"] == number
    assert files["node-3/flight-of-broken/keyspace-0.txt"] == b"7 Step 1 2\n"
    assert b"is parked and needs a person: (left out)" in files["node-1/log.txt"]
    kinds = {json.loads(line)["kind"] for line in files["events.jsonl"].splitlines()}
    assert {"node.started", "backup.failed", "compensation.parked", "service.refused"} <= kinds
    assert b"403" in files["backups.json"] and b'"gossip"' in files["keyspaces.json"] and json.loads(files["settings.json"])
    assert len(json.loads(files["status.json"])["nodes"]) == 3

    hidden = {name: text.encode() for name, text in {**CANARIES, **given}.items()}
    hidden |= {f"bytes of the {name}": bytes.fromhex(CANARIES[name]) for name in ("gossip key", "secret of the CA")}
    assert [(name, path) for name, secret in hidden.items() for path, text in files.items() if any(map(text.count, disguises(secret)))] == []
    assert [path for path, text in files.items() if b"$2b$" in text or b"PRIVATE KEY" in text] == []
    assert "is there already" in node.attempt("debug", "bundle", cluster.folder / "whole.tar.gz").stderr


def test_a_node_without_a_majority_gives_root_what_it_has_and_names_the_rest(cluster):
    node = cluster[0]
    node.quorate("user", "create", "watcher:sesame")
    until("the node has saved its users", lambda: b"watcher" in (node.data / "users.state").read_bytes())
    cluster[1].pause()
    cluster[2].kill()
    node.kill()
    node.start()
    node.wait_until("it listens", lambda: node.request("GET /version").status == 200)

    done, files = bundle(node, "alone.tar.gz")
    assert all(f"node-1/{name}" in files for name in OF_EACH_NODE) and b"compensation.parked" in files["events.jsonl"]
    missing = {row["path"] for row in json.loads(files["manifest.json"])["missing"]}
    assert {"node-2/", "node-3/"} <= missing and "node-3/ is missing" in done.stderr
    assert node.request("POST /v1/debug/bundle", headers={"authorization": f"Basic {b64('watcher:sesame')}"}).status == 503
    node.token = ""
    assert node.request("POST /v1/debug/bundle").status == 401
