"""The command line accepts what people type from habit, and files as they save them."""

import json
import os
import pty

import pytest
from rig import attempt, free_port

SUCCEEDS = json.dumps({"Comment": "größer", "StartAt": "End", "States": {"End": {"Type": "Succeed"}}}, ensure_ascii=False)


def test_etcdctls_endpoints_count_unless_ours_are_named(node):
    nowhere = f"127.0.0.1:{free_port()}"
    assert attempt(node.binary, "put", "a", 1, environment={"ETCDCTL_ENDPOINTS": node.url}).returncode == 0
    both = {"ETCDCTL_ENDPOINTS": nowhere, "QUORATE_ENDPOINTS": node.address}
    assert attempt(node.binary, "get", "a", "--print-value-only", environment=both).stdout.strip() == "1"


def test_habits_mean_what_they_mean_elsewhere(node):
    node.quorate("put", "a", input="piped")
    assert node.attempt("put", "a", input="").returncode != 0, "a variable that is empty does not empty a key"
    answers = [node.quorate("get", "a", *flags) for flags in (["--output", "json"], ["-o", "json"], ["-w", "json"], ["--write-out=json"])]
    assert len(set(answers)) == 1 and json.loads(answers[0]) and node.quorate("get", "a", "--print-value-only") == "piped"
    lease = node.call("lease/grant", TTL=600)["ID"]
    node.quorate("put", "b", 1, "--lease", lease)
    node.quorate("lease", "revoke", lease)
    assert node.quorate("get", "b") == ""
    node.quorate("settings", "set", "quota_bytes", "1GiB")
    assert str(1 << 30) in node.quorate("settings", "list", "-o", "json")
    node.do("PUT /v1/log-level", {"level": "warn"})


@pytest.mark.parametrize(("answer", "left"), [("n", "a"), ("y", "")])
def test_deleting_all_keys_asks_first_on_a_terminal(node, answer, left):
    node.quorate("put", "a", 1)
    ours, theirs = pty.openpty()
    os.write(ours, f"{answer}\n".encode())
    done = node.attempt("del", "", "--prefix", stdin=theirs, input=None)
    os.close(ours)
    os.close(theirs)
    assert "services" in done.stderr and node.quorate("get", "a", "--keys-only") == left


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16", "utf-16-le", "utf-16-be"])
def test_files_are_read_as_windows_saves_them(node, folder, encoding):
    def saved(name, text):
        (folder / name).write_bytes(text.replace("\n", "\r\n").encode(encoding))
        return folder / name

    node.quorate("workflow", "create", "w", saved("w.json", SUCCEEDS))
    node.quorate("workflow", "update", "w", saved("w.json", SUCCEEDS.replace("größer", "später")))
    assert "später" in node.do("GET /v1/workflows/w").json()["definition"]
    node.quorate("service", "create", "web", "--file", saved("web.toml", 'policy = "two-choices"\nlisten = ":8080"\n'))
    assert "two-choices" in node.quorate("service", "list")
    node.config.write_bytes(node.config.read_text().encode(encoding))
    node.restart()
    assert "two-choices" in node.insist("service", "list")
