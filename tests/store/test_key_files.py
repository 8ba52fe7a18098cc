"""`quorate key export` and `import`."""

import json

import pytest
from rig import RefusedError, b64


def put(node, key, value, **more):
    node.call("kv/put", key=b64(key), value=b64(value), **more)


def keys(node, prefix):
    return json.loads(node.quorate("key", "export", prefix))["keys"]


def test_an_export_comes_back_after_a_preview(node, folder):
    node.call("lease/grant", ID="7", TTL=3600)
    put(node, "/app/holder", "me", lease="7")
    for key, value in {"/app/a": "one\r\n", "/app/empty": "", "/app/text": "ä\x1b\x9b", b"/app/\xff": b"\x80\x00", "/apple": "other"}.items():
        put(node, key, value)
    file, exported = folder / "app.json", node.quorate("key", "export", "/app/")
    assert "\x9b" not in exported
    assert json.loads(exported)["keys"] == [
        {"key": "/app/a", "value": "one\r\n"},
        {"key": "/app/empty", "value": ""},
        {"key": "/app/text", "value": "ä\x1b\x9b"},
        {"key_base64": b64(b"/app/\xff"), "value_base64": b64(b"\x80\x00")},
    ]
    file.write_text(exported, encoding="utf-16")  # as PowerShell redirects it

    put(node, "/app/a", "two")
    put(node, "/app/new", "x")
    node.call("kv/deleterange", key=b64(b"/app/\xff"))
    changed = keys(node, "/app/")
    preview = node.quorate("key", "import", file, "--prune", "--dry-run")
    assert '~ /app/a: "two" -> "one' in preview
    assert "1 to create, 1 to change, 1 to delete, 2 unchanged" in preview
    with pytest.raises(RefusedError, match="say --yes"):
        node.quorate("key", "import", file)
    assert keys(node, "/app/") == changed

    node.quorate("key", "import", file, "--yes")
    assert len(keys(node, "/app/")) == 5
    node.quorate("key", "import", file, "--prune", "--yes")
    assert node.quorate("key", "export", "/app/") == exported
    assert [node.do(f"GET /v1/kv/{key}").text for key in ("%2Fapp%2Fholder", "%2Fapple")] == ["me", "other"]


@pytest.mark.parametrize("replication", ["chain", "quorum", "gossip"])
def test_many_keys_pass_into_and_out_of_each_kind_of_keyspace(cluster, replication):
    node = cluster[0]
    node.insist("keyspace", "create", "many", "--prefix", "many/", "--replication", replication)
    node.insist("put", "many/0000", "first")
    rows = [{"key": f"many/{number:04}", "value": str(number)} for number in range(1100)]
    node.quorate("key", "import", "-", "--yes", input=json.dumps({"keys": rows}))
    assert keys(node, "many/") == rows


def test_a_value_that_is_too_long_is_refused_before_anything_is_written(node):
    rows = [{"key": "a", "value": "short"}, {"key": "b", "value": "x" * 2_000_000}]
    with pytest.raises(RefusedError, match="0 of 2 changes are written"):
        node.quorate("key", "import", "-", "--yes", input=json.dumps({"keys": rows}))
    assert keys(node, "") == []


def test_it_reads_what_etcdctl_prints_and_says_what_is_wrong_with_a_file(node):
    put(node, "a", "one")
    put(node, "b", "")
    printed, before = node.etcdctl("get", "", "--prefix", "-w", "json"), keys(node, "")
    node.etcdctl("del", "", "--prefix")
    node.quorate("key", "import", "-", "--yes", input=printed)
    assert keys(node, "") == before
    one = {"key": "a", "value": "two"}
    for file, why in (({"keys": [one, one]}, "twice"), ({"prefix": "b", "keys": [one]}, "does not begin"), ({"keys": [{"key": "a"}]}, "no `value`"), ({}, "no list")):
        with pytest.raises(RefusedError, match=why):
            node.quorate("key", "import", "-", "--yes", input=json.dumps(file))
    assert keys(node, "") == before
