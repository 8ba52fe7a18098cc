"""Runs the commands in the README and in the manual, and compares what they do with what the pages say. `pages.py` explains how a page says that.

Each page gets a cluster of its own (`quorate dev`) on free ports, a home folder, and one shell for all of its commands. The addresses of `quorate
dev`, like 127.0.0.1:2379, stand for those of that cluster, and /etc/quorate.toml and /var/lib/quorate for files in the home folder.
On a page that starts `moto_server`, its address 127.0.0.1:5000 stands for the tests' own.
"""

import contextlib
import os
import re
import shlex
import subprocess

import pytest
from rig import ROOT, Dev, Process
from rig.moto import Moto
from rig.programs import locked, typescript_client

from .pages import PAGES, commands, fences, name_of

PAGE_WITHIN_S = 100
#: How long a command runs before it is interrupted.
INTERRUPT_AFTER_S = 1.5
ADDRESS = re.compile(r"\b127\.0\.0\.1:([1-5]?)23(79|80)\b")
MOTO = "http://127.0.0.1:5000"
OTHER_PORT = re.compile(r"(?::|--port |http\.server )(\d{4,5})\b")


def adapted(text, port, home):
    """`text` with the addresses of the cluster whose first port is `port`, and with a node's usual paths within `home`."""
    text = ADDRESS.sub(lambda found: f"127.0.0.1:{port + int(found[1] or 0) * 10_000 + int(found[2]) - 79}", text)
    return re.sub(r"(?<![\w.])/(etc|var/lib)/quorate\b", rf"{home}/\1/quorate", text)


def script(runs, results):
    """The shell script that runs the commands of a page."""
    lines = []
    for number, command in enumerate(runs):
        run = f"eval {shlex.quote(command.text)} >{results}/{number}.out 2>&1 </dev/null"
        if command.fence == "sh interrupt":
            # With job control, the command has its own process group and receives the signal.
            sign = f"kill -INT -- -$! 2>/dev/null; echo $? >{results}/{number}.status; wait $!"
            run = f"set -m; {run} & sleep {INTERRUPT_AFTER_S}; {sign}; set +m"
        else:
            run = f"{run}; echo $? >{results}/{number}.status"
        lines.append(run)
    return "\n".join(lines)


def run_in_one_shell(binary, folder, page, runs, dev_flags):
    """Returns the exit status and the output of each command."""
    home, results, programs = (folder / part for part in ("home", "results", "bin"))
    for path in (home, results, programs):
        path.mkdir()
    (programs / "quorate").symlink_to(binary)
    dev = Dev(binary, folder, flags=dev_flags)
    dev.data = home / ".local/share/quorate/dev"  # the folder that `dev` takes with its usual port
    port = dev.up()[0].port
    for _, fence, text in fences(page):
        if file := re.search(r" file=(\S+)", fence):
            (home / file[1]).parent.mkdir(parents=True, exist_ok=True)
            (home / file[1]).write_text(adapted(text, port, home) + "\n")
    if has_javascript(page):
        (home / "node_modules").mkdir()
        (home / "node_modules/quorate").symlink_to(typescript_client())
    for command in runs:
        command.text = adapted(command.text, port, home)
        command.output = [adapted(line, port, home) for line in command.output]
    environment = {"PATH": f"{programs}:{os.environ['PATH']}", "HOME": str(home), "PYTHONPATH": str(ROOT / "clients/python")}
    environment.update(QUORATE_ENDPOINTS=dev.endpoints, ETCDCTL_ENDPOINTS=dev.endpoints, ETCDCTL_API="3")
    with Process(folder / "shell.log") as shell, contextlib.suppress(subprocess.TimeoutExpired):
        shell.spawn("bash", "-c", script(runs, results), cwd=home, environment=environment).exit_status(PAGE_WITHIN_S)

    def read(name, otherwise):
        return (results / name).read_text(errors="replace") if (results / name).exists() else otherwise

    return [(read(f"{number}.status", "none").strip(), read(f"{number}.out", "")) for number in range(len(runs))]


@contextlib.contextmanager
def other_ports_of(page):
    """Keeps pages apart that use the same ports for proxies and their targets."""
    examples = ADDRESS.sub("", "\n".join(text for _, fence, text in fences(page) if fence != "sh no-test"))
    with contextlib.ExitStack() as held:
        for port in sorted(set(OTHER_PORT.findall(examples))):
            held.enter_context(locked(f"port-{port}"))
        yield


def has_examples(page):
    return any(fence.split()[0] == "sh" and fence != "sh no-test" for _, fence, _ in fences(page))


def has_javascript(page):
    return any(fence.endswith(".mjs") for _, fence, _ in fences(page))


def case(page):
    has_fleet = any(fence == "sh" and "dev --jlb" in text for _, fence, text in fences(page))
    marks = [pytest.mark.root, pytest.mark.needs("ip")] if has_fleet else []
    if has_javascript(page):
        marks.append(pytest.mark.needs("node", "npm"))
    return pytest.param(page, id=name_of(page), marks=marks)


@pytest.mark.parametrize("page", [case(page) for page in PAGES if has_examples(page)])
def test_the_commands_do_what_the_page_says(binary, folder, page):
    examples = [command for command in commands(page) if command.fence != "sh no-test"]
    if "moto_server" in page.read_text():
        moto = Moto()
        for command in examples:
            command.text = command.text.replace(MOTO, moto.url)
    dev_flags = [flag for command in examples if command.fence == "sh dev" for flag in shlex.split(command.text, comments=True)[2:]]
    runs = [command for command in examples if command.fence != "sh dev" and not command.missing()]
    with other_ports_of(page):
        outcomes = run_in_one_shell(binary, folder, page, runs, dev_flags)
    differences = [(command, command.difference(*outcome)) for command, outcome in zip(runs, outcomes)]
    if failures := [f"{command.place}: {command.text}\n{difference}" for command, difference in differences if difference]:
        pytest.fail("\n\n".join(failures), pytrace=False)
    if left_out := [f"{command.place} needs {command.missing()}" for command in examples if command.missing()]:
        pytest.skip(f"the other commands passed, but {', '.join(left_out)}")
