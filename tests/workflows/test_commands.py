"""`quorate workflow` and `quorate worker` on three nodes, and the limits of JSONata in the real program."""

from __future__ import annotations

import json
from pathlib import Path
from typing import Any

import pytest
from rig import Cluster, Process, until


def has_ended(pid: str) -> bool:
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] == "Z"
    except OSError:
        return True


class Shell:
    """Runs `quorate workflow` and workers, the latter in `home`."""

    def __init__(self, cluster: Cluster, home: Path) -> None:
        self.cluster, self.home = cluster, home

    def workflow(self, *words: str, text: str = "", status: int = 0) -> str:
        """Returns standard output, or standard error if the command is to fail."""
        done = self.cluster.attempt("workflow", *words, input=text)
        assert done.returncode == status, done
        return done.stderr if status else done.stdout.strip()

    def create(self, name: str, *flags: str, status: int = 0, **state: Any) -> str:
        definition = {"QueryLanguage": "JSONata", "StartAt": "A", "States": {"A": {"End": True, **state}}}
        return self.workflow("create", name, "-", *flags, text=json.dumps(definition), status=status)

    def worker(self, name: str, script: str, **task: Any) -> Process:
        self.create(name, Type="Task", Resource=f"arn:aws:states:us-east-1:000000000000:activity:{name}", **task)
        command = [self.cluster.binary, "worker", name, "--heartbeat", "100ms", "--", "sh", "-c", script]
        return Process(self.home / f"{name}.log").spawn(*command, environment={"QUORATE_ENDPOINTS": self.cluster.endpoints}, cwd=self.home)


@pytest.fixture(scope="module")
def cluster(binary, module_folder):
    return Cluster(binary, module_folder)


@pytest.fixture
def shell(cluster, folder):
    return Shell(cluster.up(), folder)


@pytest.mark.parametrize("encoding", ["utf-8-sig", "utf-16"])
def test_files_from_windows_are_read(shell, encoding):
    file = shell.home / "windows.json"
    file.write_bytes('{"StartAt": "é",\r\n"States": {"é": {"Type": "Succeed"}}}\r\n'.encode(encoding))
    assert ">é</text>" in shell.workflow("graph", str(file), "--endpoints", shell.cluster[0].peer)


def test_create_updates_but_keeps_the_type(shell):
    assert shell.create("quick", "--express", Type="Pass", Output=1) == "created quick"
    assert shell.create("quick", "--express", Type="Pass", Output=2) == "updated quick"
    assert shell.workflow("start", "quick", "--follow") == "2"
    assert "cannot change" in shell.create("quick", Type="Pass", status=1)


def test_no_expression_harms_a_node(shell):
    for expression, reason in (
        ("($f := function() { $f() }; $f())", "processor time"),
        ("$pad('', 1e10)", "memory"),
        ("$length($pad('', 6e8))", "memory"),
        ("$pad('', 2e6)", "The result has more than"),
    ):
        shell.create("greedy", Type="Pass", Output=f"{{% {expression} %}}")
        assert reason in shell.workflow("start", "greedy", "--follow", status=1), expression
    deep = "(" * 400_000 + "1" + ")" * 400_000
    assert "INVALID_JSONATA_EXPRESSION" in shell.create("deep", Type="Pass", Output=f"{{% {deep} %}}", status=1)
    shell.create("greedy", Type="Pass", Output="{% $contains($pad('', 99, 'a') & '!', /^(a+)+$/) %}")
    assert shell.workflow("start", "greedy", "--follow") == "false"


def test_a_failed_task_has_its_cause_and_can_be_redriven(shell):
    script = """test -e mended && exec cat; echo '{"Error": "Broken"}'; echo "$QUORATE_OPERATION_ID" >&2; exit 3"""
    with shell.worker("flaky", script, OperationId="op-1"):
        assert "FAILED: Broken: op-1" in shell.workflow("start", "flaky", "[7]", "--name", "a", "-f", status=1)
        assert "failed</text>" in shell.workflow("graph", "flaky:a")
        (shell.home / "mended").touch()
        assert shell.workflow("redrive", "flaky:a", "--follow") == "[7]"


def test_plain_output_is_a_string_and_too_much_fails_the_task(shell):
    with shell.worker("chatty", "echo hello"):
        assert shell.workflow("start", "chatty", "--follow") == '"hello"'
    with shell.worker("endless", "yes 1 | head -c 9000000"):
        assert "Quorate.Worker.InvalidOutput" in shell.workflow("start", "endless", "--follow", status=1)


def test_a_long_history_is_printed_once(shell):
    inner = {"StartAt": "B", "States": {"B": {"Type": "Pass", "End": True}}}
    shell.create("long", Type="Map", Items=list(range(150)), ItemProcessor=inner)
    events = shell.workflow("history", shell.workflow("start", "long"), "--follow", "--output", "json").splitlines()
    assert [json.loads(event)["id"] for event in events] == list(range(1, 607))


def test_the_command_of_a_stopped_task_is_ended(shell):
    with shell.worker("slow", "sleep 600 & echo $! > new; mv new pid; wait") as worker:
        execution = shell.workflow("start", "slow")
        until("the command runs", (shell.home / "pid").exists)
        assert "active</text>" in shell.workflow("graph", execution)
        shell.workflow("stop", execution)
        until("the command has ended", lambda: has_ended((shell.home / "pid").read_text().strip()))
        assert worker.stop() == 0


def test_a_worker_outlives_its_node(shell):
    with shell.worker("steady", "touch begun; until test -e go; do sleep 0.05; done; cat"):
        execution = shell.workflow("start", "steady", "1")
        until("the command runs", (shell.home / "begun").exists)
        tasks = Path(f"/proc/{shell.cluster[0].pid}/task")
        children = [pid for path in tasks.glob("*/children") for pid in path.read_text().split()]
        shell.cluster[0].kill()
        (shell.home / "go").touch()
        assert "ExecutionSucceeded" in shell.workflow("history", execution, "--follow")
        assert shell.workflow("start", "steady", "2", "--follow") == "2"
        until("the children of the node have ended", lambda: all(map(has_ended, children)))
