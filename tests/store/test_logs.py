"""A node's log: its level, its JSON, the causes of failed requests, and the times of slow ones."""

import json
import signal
import socket
import time

import pytest
from rig import Cluster, Dev, attempt, b64, until

JSON = ["--log-format", "json"]


def lines(process, message=""):
    whole = process.said().split("\n")[:-1]
    return [line for line in map(json.loads, whole) if line["message"].startswith(message)]


def first(process, message, **fields):
    return until(f"the log has `{message}` with {fields}", lambda: [line for line in lines(process, message) if fields.items() <= line.items()])[0]


@pytest.fixture
def node(binary, folder):
    return Cluster(binary, folder, 1, flags=JSON).up()[0]


def test_a_level_is_set_for_a_time_and_ends_by_itself(node):
    node.request("GET /v1/kv/before")
    [row] = json.loads(node.quorate("log-level", "set", "debug", "--for", "1h", "--output", "json"))
    assert (row["level"], row["configured"]) == ("debug", "info") and 3_500_000 < row["left_ms"] <= 3_600_000
    node.request("PUT /v1/kv/a?lease=99", "x")
    assert first(node, "a request was refused", call="PUT /v1/kv/{key}")["cause"] == "requested lease not found"
    assert node.request("PUT /v1/log-level", {"level": "error", "duration_ms": 300}).status == 200
    node.says("the log level is info now")
    assert node.request("GET /v1/log-level").json() == {"level": "info", "configured": "info"}
    assert not [line for line in lines(node) if line.get("call") == "GET /v1/kv/{key}" and line["level"] == "debug"]
    node.signal(signal.SIGUSR1)
    node.says("the log level is debug now", 2)


def test_a_wrong_level_or_time_changes_nothing(node):
    times = [{"level": "debug", "duration_ms": ms} for ms in (0, -1, 2**64 - 1)]
    for body in ({}, {"level": "loud"}, {"level": "debug", "for": 1}, *times):
        assert node.request("PUT /v1/log-level", body).status == 400, body
    assert node.request("GET /v1/log-level").json()["level"] == "info"


def test_the_command_changes_the_nodes_that_answer_and_names_the_others(cluster):
    cluster[2].kill()
    done = cluster.attempt("log-level", "set", "warn", "--timeout", "3s")
    assert done.returncode == 1 and cluster[2].address in done.stderr and done.stdout.count("info after a restart") == 2


def test_the_variable_sets_the_level_and_the_flag_overrides_it(binary, folder):
    node = Cluster(binary, folder, 1)[0]
    node.environment = {"QUORATE_LOG_LEVEL": "error"}
    node.cluster.up()
    assert node.stop() == 0 and " INFO " not in node.said()
    node.restart("--log-level", "info")
    node.says(" INFO ")


def test_the_error_that_ends_a_node_is_json_too(binary, folder):
    done = attempt(binary, "serve", "--config", folder / 'no"such\nfile', *JSON)
    [line] = map(json.loads, done.stderr.splitlines())
    assert done.returncode == 1 and line["level"] == "error" and 'no"such\nfile' in line["message"]


def test_dev_passes_the_flags_on_and_names_the_node_within_the_json(binary, folder):
    dev = Dev(binary, folder, 1, flags=[*JSON, "--log-slow-request", "0s"]).up()
    dev[0].quorate("put", "a", 1)
    dev.process.says('"call":"KV.Put"')
    said = [json.loads(line) for line in dev.process.said().splitlines() if "KV.Put" in line]
    assert said[0]["process"] == "node1"


def test_debug_shows_no_value_password_or_token(node):
    node.cluster.enable_auth("secret-of-root")
    assert node.request("PUT /v1/log-level", {"level": "debug"}).status == 200
    assert node.request("PUT /v1/kv/a", "secret-value").status == 200
    for request, body, headers in [
        ("POST /v3/kv/put", {"key": b64("a"), "lease": "secret-value"}, {}),
        ("POST /v3/auth/authenticate", {"name": "root", "password": "secret-guess"}, {}),
        ("POST /v1/txn", {"then": ["secret-value"]}, {}),
        ("POST /", {}, {"x-amz-target": "AWSStepFunctions.secret-target"}),
        ("GET /v1/kv/a", None, {"authorization": "secret-token"}),
        ("POST /", {"definition": "secret-value"}, {"x-amz-target": "AWSStepFunctions.CreateStateMachine"}),
    ]:
        assert node.request(request, body, headers).status in (400, 401), request
    node.attempt("put", "a", "secret-value", "--lease", "99", "--user", "root:secret-of-root")
    node.stop()
    calls = {line.get("call") for line in lines(node, "a request was refused")}
    assert {"KV.Put", "Auth.Authenticate", "POST /v1/txn", "GET /v1/kv/{key}", "StepFunctions.CreateStateMachine"} <= calls
    assert "secret-" not in node.said() and node.token not in node.said()


def test_a_write_without_a_majority_has_its_cause_and_its_wait_in_the_log(binary, folder):
    one, *others = Cluster(binary, folder, settings="bounds.request_timeout_ms = 2000", flags=[*JSON, "--log-slow-request", "300ms"]).up()
    one.insist("put", "a", 1)
    one.log_offset = one.log.stat().st_size
    for other in others:
        other.pause()
    assert one.request("PUT /v1/kv/a", "2").status >= 500
    assert one.request("POST /v3/kv/range", {"key": b64("a")}).status >= 500
    assert one.attempt("del", "a", "--timeout", "10s").returncode
    for call in ("PUT /v1/kv/{key}", "KV.Range", "KV.DeleteRange"):
        cause = first(one, "a request failed", call=call, level="warn")["cause"]
        assert "timed out" in cause or "no leader" in cause
    slow = first(one, "a request was slow", call="PUT /v1/kv/{key}", answered=True)
    assert slow["write_ms"] + slow["forward_ms"] > slow["total_ms"] / 2, slow


def test_a_slow_client_is_told_from_a_slow_node_and_a_long_poll_is_not_slow(node):
    revision = node.request("PUT /v1/kv/a", "1").json()["revision"]
    node.request(f"GET /v1/kv/a?after={revision}&wait=2")
    with socket.create_connection((node.host, node.port)) as client:
        client.sendall(b"POST /v3/kv/put HTTP/1.1\r\nHost: localhost\r\nContent-Length: 9\r\n\r\n{")
        time.sleep(2)
    slow = first(node, "a request was slow", call="KV.Put")
    assert slow["receive_ms"] >= 1000
    assert "GET /v1/kv/{key}" not in [line["call"] for line in lines(node, "a request was slow")]


def test_many_failed_handshakes_hide_no_other_cause(tls_node):
    for _ in range(40):
        with socket.create_connection((tls_node.host, tls_node.port)) as client:
            client.sendall(b"GET / HTTP/1.1\r\n\r\n")
            client.recv(4096)
    with socket.create_connection((tls_node.host, tls_node.port)) as client:
        client.sendall(b"\x16\x03\x01\x00\x04\xff\x00\x00\x00")
        client.recv(4096)

    def refusals():
        return [line for line in tls_node.said().splitlines() if "no TLS connection with a client" in line]

    until("both causes are there", lambda: len({line.split("cause=")[1].split(" client=")[0] for line in refusals()}) == 2)
    assert len(refusals()) <= 4
