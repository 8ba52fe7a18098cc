"""The promises of the rig itself."""

import subprocess
import sys
from pathlib import Path

import pytest
from rig import ROOT, Cluster, Process, free_port, leniency, run, until, workspace


def python(code):
    return [sys.executable, "-c", f"import sys; sys.path.insert(0, {str(ROOT / 'tests')!r}); from rig import *; {code}"]


def is_running(pid):
    try:
        return Path(f"/proc/{pid}/stat").read_text().rsplit(")", 1)[1].split()[0] != "Z"
    except OSError:
        return False


def test_the_end_of_a_workspace_kills_a_program_and_its_children():
    with workspace() as folder:
        shell = Process(folder / "log").spawn("sh", "-c", "sleep 1000 & echo $! started; wait")
        shell.says("started")
        child = int(shell.said().split()[0])
    assert shell.pid is None and not folder.exists()
    until("the child is gone", lambda: not is_running(child))


def test_a_program_ends_when_the_tests_are_killed(folder):
    code = f"import pathlib; print(Process(pathlib.Path('{folder}/log')).spawn('sleep', 1000).pid, flush=True); input()"
    with subprocess.Popen(python(code), stdin=subprocess.PIPE, stdout=subprocess.PIPE) as tests:
        pid = int(tests.stdout.readline())
        assert is_running(pid)
        tests.kill()
    until("the program is gone", lambda: not is_running(pid))


def test_another_process_does_not_get_a_claimed_port():
    port = free_port((0, 1))
    assert run(*python(f"from rig.ports import claim; print(claim([{port + 1}]))")) == "False"


def test_a_cluster_with_tls_and_users_survives_a_restart(binary, folder, ca):
    cluster = Cluster(binary, folder, settings="auth.bcrypt_cost = 4")
    cluster.use_tls(ca)
    cluster.up().enable_auth()
    cluster.quorate("put", "a", 1)
    cluster[1].restart()
    assert cluster[1].do("GET /v1/kv/a").text == "1"


def test_a_file_that_is_not_listed_as_lenient_has_the_real_defaults(binary, folder):
    assert leniency.parent_folder() is None
    assert "failover_min_ms" not in Cluster(binary, folder, 1)[0].config.read_text()


@pytest.mark.parametrize("settings", ["", "bounds.progress_ms = 200", "auth.bcrypt_cost = 4\n[bounds]\nprogress_ms = 200", "[workflows]"])
def test_a_lenient_node_is_patient_whatever_its_other_settings(binary, folder, monkeypatch, settings):
    monkeypatch.setattr(leniency, "is_on", True)
    [node] = Cluster(binary, folder, 1, settings=settings).up()
    assert leniency.FAILOVER_MIN in node.config.read_text()
