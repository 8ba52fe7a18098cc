"""The ways to install Quorate. `cargo install --git` first builds the last commit with the profile `dist`."""

import json
import re
import shutil
from pathlib import Path

import pytest
from rig import HOST, ROOT, TARGET, Process, attempt, free_port, run
from rig.cluster import DEV_OFFSETS, DEV_PORTS
from rig.programs import BUILD_WITHIN_S, release

pytestmark = pytest.mark.long

TRIAL_UNIT = """[Unit]
SuccessAction=poweroff
FailureAction=poweroff
[Service]
Type=oneshot
WorkingDirectory=/trial
ExecStart=/bin/sh -c 'python3 -Bu -m pytest -xv -p no:cacheprovider in_machine.py && touch passed || journalctl -n 40'
StandardOutput=file:/trial/log
"""


@pytest.fixture(scope="module")
def installed(module_folder):
    source = ["--git", ROOT.as_uri(), "--rev", run("git", "rev-parse", "HEAD", cwd=ROOT)]
    folders = ["--root", module_folder, "--target-dir", TARGET / "install"]
    run("cargo", "install", "--locked", "--profile", "dist", *source, *folders, "quorate", cwd=module_folder, timeout=BUILD_WITHIN_S)
    return module_folder / "bin/quorate"


def assert_serves(folder, program, arguments, port, **options):
    """Starts a server, writes and reads a key with the same program, and stops the server."""
    endpoints = f"--endpoints={HOST}:{port}"
    server = Process(folder / "server.log").spawn(*program, *arguments, **options)
    server.wait_until("it takes a put", lambda: attempt(*program, "put", "greeting", "hello", endpoints, **options).returncode == 0)
    assert run(*program, "get", "greeting", "--print-value-only", endpoints, **options) == "hello"
    assert server.stop() == 0


def test_the_program_runs_a_cluster_in_an_empty_folder(installed, folder):
    port = free_port(DEV_OFFSETS, DEV_PORTS)
    assert_serves(folder, [installed], ["dev", "--port", port], port, cwd=folder, env={"HOME": str(folder)})


@pytest.mark.root
def test_the_files_of_the_container_image_run_a_node(installed, folder):
    root, port = folder / "root", free_port((0, 1))
    run(ROOT / "packaging/container/rootfs.sh", installed, root)
    image = dict(re.findall(r"^([A-Z]+) (.*)", (ROOT / "packaging/container/Containerfile").read_text(), re.MULTILINE))
    example = (ROOT / "packaging/quorate.toml").read_text()
    (root / "etc/quorate.toml").write_text(example.replace(":2379", f":{port}").replace(":2380", f":{port + 1}"))
    # An engine provides /proc and /dev/fd, where a node counts its open files.
    for name in ("proc", "dev"):
        (root / name).mkdir()
    (root / "dev/fd").symlink_to("/proc/self/fd")
    enter = f'mount -t proc -o ro proc "$0/proc" && exec chroot --userspec={image["USER"]} "$0" "$@"'
    program = ["unshare", "--mount", "sh", "-c", enter, root, *json.loads(image["ENTRYPOINT"])]
    assert_serves(folder, program, [*json.loads(image["CMD"]), "--found"], port)


@pytest.mark.root
@pytest.mark.needs("dpkg-shlibdeps", "mmdebstrap", "systemd-nspawn")
def test_the_debian_package_works_on_a_new_machine(installed, folder):
    """A new Debian boots under systemd-nspawn, without a network, and runs the tests of in_machine.py."""
    root, trial = folder / "machine", folder / "machine/trial"
    debian = run("sh", "-c", ". /etc/os-release; echo $VERSION_CODENAME")
    run("mmdebstrap", "--quiet", "--variant=apt", "--include=systemd,systemd-sysv,python3-pytest,adduser,iproute2", debian, root, timeout=BUILD_WITHIN_S)
    shutil.copytree(ROOT / "tests/rig", trial / "rig")
    for script in ("install/in_machine.py", "upgrade/rolling.py"):
        shutil.copy(ROOT / "tests" / script, trial)
    shutil.copy(run(ROOT / "packaging/debian/build.sh", installed, folder, timeout=BUILD_WITHIN_S), trial / "quorate.deb")
    shutil.copy(release("dbda395"), trial / "old")
    (root / "etc/systemd/system/trial.service").write_text(TRIAL_UNIT)
    # A host without systemd cannot make a scope for the machine.
    scope = [] if Path("/run/systemd/system").exists() else ["--keep-unit"]
    boot = ["systemd-nspawn", "--directory", root, "--private-network", "--register=no", "--link-journal=no", *scope, "--boot"]
    run("timeout", "--kill-after=60", 500, *boot, "systemd.unit=trial.service", environment={"SYSTEMD_NSPAWN_UNIFIED_HIERARCHY": "1"}, timeout=None)
    print((trial / "log").read_text())
    assert (trial / "passed").exists()
