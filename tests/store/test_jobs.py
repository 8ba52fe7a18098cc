"""Whatever ends `lock`, `worker` or `target register`, no descendant of its command lives on."""

import json
import os
import signal
from pathlib import Path

import pytest
from rig import Process, until

#: A child, and an orphan in a session of its own.
SCRIPT = "(setsid sh -c 'echo $$ > orphan; exec sleep 600' &); sh -c 'echo $$ > child; exec sleep 600'; true"
TASK = {"Type": "Task", "Resource": "arn:aws:states:us-east-1:000000000000:activity:pack", "End": True}
COMMANDS = {"lock": ["lock", "job"], "worker": ["worker", "pack"], "register": ["target", "register", "web", "127.0.0.1:9"]}


def start_task(node):
    node.do("PUT /v1/activities/pack")
    node.do("PUT /v1/workflows/pack", {"definition": json.dumps({"StartAt": "S", "States": {"S": TASK}})})
    node.quorate("workflow", "start", "pack")


def started(node, folder, command):
    node.quorate("service", "create", "web")
    start_task(node)
    words = [node.binary, "--endpoints", node.address, *COMMANDS[command], "--", "sh", "-c", SCRIPT]
    owner = Process(folder / "owner.log").spawn(*words, cwd=folder)
    return owner, [until(name, lambda name=name: int((folder / name).read_text()), despite=(OSError, ValueError)) for name in ("child", "orphan")]


def living(pids):
    return [pid for pid in pids if Path(f"/proc/{pid}").exists()]


@pytest.mark.parametrize("how", [signal.SIGHUP, signal.SIGTERM, signal.SIGKILL], ids=lambda how: how.name)
def test_the_next_holder_finds_nothing_of_the_last_job(node, folder, how):
    owner, pids = started(node, folder, "lock")
    owner.signal(how)
    node.quorate("lock", "job", "--", "sh", "-c", " && ".join(f"test ! -e /proc/{pid}" for pid in pids))


@pytest.mark.parametrize("command", COMMANDS)
@pytest.mark.parametrize("victim", ["owner", "its group", "keeper"])
def test_a_kill_leaves_no_descendant(node, folder, command, victim):
    owner, pids = started(node, folder, command)
    children = [int(pid) for file in Path(f"/proc/{owner.pid}/task").glob("*/children") for pid in file.read_text().split()]
    os.kill({"owner": owner.pid, "its group": -owner.pid, "keeper": children[0]}[victim], signal.SIGKILL)
    until("all have ended", lambda: not living(pids), 5)


def test_a_command_that_dies_takes_no_other_child_of_the_worker_with_it(node, folder):
    start_task(node)
    script = f"sleep 600 >&- 2>&- & echo $! > sidecar; exec {node.binary} --endpoints {node.address} worker pack --count 1 -- sh -c 'kill -9 $$'"
    with Process(folder / "worker.log").spawn("sh", "-c", script, cwd=folder) as worker:
        worker.says("Quorate.Worker.Killed")
        assert "sleeping" in Path(f"/proc/{int((folder / 'sidecar').read_text())}/status").read_text()


def test_what_a_job_leaves_behind_ends_before_the_lock_is_free(node, folder):
    done = node.attempt("lock", "job", "--", "sh", "-c", "sleep 600 & echo $!; exit 3")
    assert done.returncode == 3 and not living([int(done.stdout.split()[-1])])
