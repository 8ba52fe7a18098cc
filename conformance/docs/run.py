#!/usr/bin/env python3
"""run.py BINARY [PAGE...]: runs the commands in README.md and docs/, and compares what they do with what the pages say.

Each page gets a cluster of its own (`quorate dev`) on free ports, a home folder, and one shell for all of its commands. The addresses of `quorate
dev`, like 127.0.0.1:2379, stand for those of that cluster, and /etc/quorate.toml and /var/lib/quorate for files in the home folder. What a page says
is in its fences, where readers do not see the second word; fences in HTML comments prepare something that readers have:

| a fence begins with | what happens |
| --- | --- |
| `sh` | each command has to end with 0 |
| `sh interrupt` | each command has to go on until it is interrupted, as with Ctrl-C |
| `sh no-test` | nothing: the commands need another machine, a package, or a long time |
| `LANGUAGE file=NAME` | the text is written to that file before the first command |

| a comment after a command | what is compared |
| --- | --- |
| `# => TEXT`, also on lines of its own | the whole output, where `...` stands for anything and spaces count as one |
| `# fails: TEXT` | the command ends with another status than 0, and says that |

Links have to lead somewhere, the index has to have every page, and the pages that list commands, settings and messages have to have those of BINARY.
A command whose program is not installed is left out.
"""

from __future__ import annotations

import concurrent.futures
import dataclasses
import os
import re
import shlex
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
PAGES = [ROOT / "README.md", ROOT / "clients/python/README.md", *sorted((ROOT / "docs").rglob("*.md"))]
#: Pages whose links are checked, but whose commands are not run.
OTHER_PAGES = sorted({*ROOT.glob("*.md"), *ROOT.glob("bench/**/*.md"), *ROOT.glob("conformance/**/README.md")} - {*PAGES})
PAGES_AT_ONCE = 3
READY_WITHIN_S = 60
PAGE_WITHIN_S = 100
#: How long a command runs before it is interrupted.
INTERRUPT_AFTER_S = 1.5
#: Programs that a machine may lack.
FOREIGN = ("curl", "etcdctl", "jq", "openssl", "python3")
#: Ports for clients, from which those of all nodes follow. With higher ones the third node would be among the ports for outgoing connections.
BASE_PORTS = iter(range(1500, 2700, 10))
ADDRESS = re.compile(r"\b127\.0\.0\.1:([1-5]?)23(79|80)\b")


@dataclasses.dataclass
class Command:
    """A command of a page, and what the page says of it."""

    place: str
    text: str
    fence: str
    output: list[str]
    failure: str | None

    def missing(self) -> str | None:
        """A program that the command needs and that is not installed."""
        named = re.findall(r"[\w.-]+", self.text)
        return next((name for name in FOREIGN if name in named and not shutil.which(name)), None)

    def difference(self, status: str, printed: str) -> str | None:
        """How what happened differs from what the page says."""
        said = f"its status is {status}, and it prints:\n{printed}"
        if self.failure is not None:
            is_so = status not in ("0", "none") and words(self.failure) in words(printed)
            return None if is_so else f"it should fail with `{self.failure}`; {said}"
        if status != "0":
            return said
        pattern = re.escape(words("\n".join(self.output))).replace(r"\.\.\.", ".*")
        is_so = not self.output or re.fullmatch(pattern, words(printed)) is not None
        return None if is_so else f"it should print:\n{chr(10).join(self.output)}\n{said}"


def words(text: str) -> str:
    """`text` with each run of whitespace replaced by one space."""
    return " ".join(text.split())


def fences(page: Path) -> Iterator[tuple[int, str, str]]:
    """The code blocks of a page: the first line number, the words after the backticks, and the text."""
    lines = page.read_text().splitlines()
    at = 0
    while at < len(lines):
        begin = re.match(r"( *)```(.+)", lines[at])
        at += 1
        if begin:
            first = at
            while lines[at].strip() != "```":
                at += 1
            yield first + 1, begin[2].strip(), "\n".join(line[len(begin[1]) :] for line in lines[first:at])
            at += 1


def is_whole(text: str) -> bool:
    """Whether `text` is a complete shell command."""
    checked = subprocess.run(["bash", "-n"], input=text, text=True, capture_output=True, check=False)
    return checked.returncode == 0 and "here-document" not in checked.stderr and not text.endswith("\\")


def commands(page: Path) -> Iterator[Command]:
    """The commands of a page, in order."""
    for first, fence, text in fences(page):
        if fence.split()[0] != "sh":
            continue
        last, pending = None, ""
        for number, line in enumerate(text.splitlines(), first):
            if not pending and (not line.strip() or line.lstrip().startswith("#")):
                if last and line.lstrip().startswith("# =>"):
                    last.output.append(line.split("=>", 1)[1])
                continue
            pending += line
            if not is_whole(pending):
                pending += "\n"
                continue
            said = re.search(r"\s# (=>|fails:) (.*)$", pending)
            output = [said[2]] if said and said[1] == "=>" else []
            failure = said[2] if said and said[1] == "fails:" else None
            last = Command(f"{page.relative_to(ROOT)}:{number}", pending, fence, output, failure)
            pending = ""
            yield last
        if pending:
            raise SystemExit(f"{page.relative_to(ROOT)}:{first}: this command has no end: {pending}")


@contextmanager
def cluster(binary: Path, folder: Path) -> Iterator[int]:
    """Starts three nodes with `quorate dev`, and yields the port of the first."""
    log = folder / "dev.log"
    # The folder that `dev` takes with its usual port.
    data = folder / "work/.local/share/quorate/dev"
    end = time.monotonic() + READY_WITHIN_S
    for base in BASE_PORTS:
        if not all(is_free(port) for port in ports(base)):
            continue
        line = [str(binary), "dev", "--data", str(data), "--port", str(base)]
        with log.open("w") as out:
            process = subprocess.Popen(line, stdin=subprocess.DEVNULL, stdout=out, stderr=out, start_new_session=True)
        try:
            while "Ctrl-C stops the cluster" not in log.read_text() and process.poll() is None and time.monotonic() < end:
                time.sleep(0.1)
            if process.poll() is None and time.monotonic() < end:
                yield base
                return
        finally:
            end_group(process)
        if "cannot be used" not in log.read_text():  # otherwise another process took a port meanwhile
            break
    raise RuntimeError(f"the cluster does not start: {log.read_text() if log.exists() else 'no ports are free'}")


def adapted(text: str, base: int, home: Path) -> str:
    """`text` with the addresses of the cluster whose first port is `base`, and with a node's usual paths within `home`."""
    text = ADDRESS.sub(lambda found: f"127.0.0.1:{base + int(found[1] or 0) * 10_000 + int(found[2]) - 79}", text)
    return re.sub(r"(?<![\w.])/(etc|var/lib)/quorate\b", rf"{home}/\1/quorate", text)


def ports(base: int) -> list[int]:
    """All ports of a cluster, and of a fourth node that a page may add."""
    return [base + node + side for node in (0, 10_000, 20_000, 30_000) for side in (0, 1)]


def is_free(port: int) -> bool:
    for kind in (socket.SOCK_STREAM, socket.SOCK_DGRAM):
        with socket.socket(socket.AF_INET, kind) as one:
            if kind == socket.SOCK_STREAM:
                one.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
            try:
                one.bind(("127.0.0.1", port))
            except OSError:
                return False
    return True


def end_group(process: subprocess.Popen[bytes]) -> None:
    """Ends a process and all that it started."""
    for sign in (signal.SIGTERM, signal.SIGKILL):
        try:
            os.killpg(process.pid, sign)
            process.wait(10)
        except (ProcessLookupError, subprocess.TimeoutExpired):
            continue


def script(page: list[Command], results: Path) -> str:
    """The shell script that runs the commands of a page."""
    lines = []
    for number, command in enumerate(page):
        run = f"eval {shlex.quote(command.text)} >{results}/{number}.out 2>&1 </dev/null"
        if command.fence == "sh interrupt":
            # With job control, the command has its own process group and receives the signal.
            sign = f"kill -INT -- -$! 2>/dev/null; echo $? >{results}/{number}.status; wait $!"
            run = f"set -m; {run} & sleep {INTERRUPT_AFTER_S}; {sign}; set +m"
        else:
            run = f"{run}; echo $? >{results}/{number}.status"
        lines.append(run)
    return "\n".join(lines)


def run_page(binary: Path, page: Path) -> tuple[int, list[str], list[str]]:
    """Runs a page. Returns the number of commands that passed, the failures, and the skipped commands."""
    left_out, runs = [], []
    for command in commands(page):
        missing = command.missing()
        if command.fence == "sh no-test" or missing:
            left_out.append(f"{command.place}: {f'there is no {missing}' if missing else command.text}")
        else:
            runs.append(command)
    if not runs:
        return 0, [], left_out
    try:
        failures = run_commands(binary, page, runs)
    except RuntimeError as error:
        failures = [f"{page.relative_to(ROOT)}: {error}"]
    return len(runs) - len(failures), failures, left_out


def run_commands(binary: Path, page: Path, runs: list[Command]) -> list[str]:
    """Runs the commands of a page, and returns how they differed from what the page says."""
    with tempfile.TemporaryDirectory(prefix="quorate-docs-") as name, cluster(binary, Path(name)) as base:
        folder, results, programs = (Path(name) / part for part in ("work", "results", "bin"))
        for path in (folder, results, programs):
            path.mkdir(exist_ok=True)
        (programs / "quorate").symlink_to(binary)
        for _, fence, text in fences(page):
            if file := re.search(r" file=(\S+)", fence):
                (folder / file[1]).parent.mkdir(parents=True, exist_ok=True)
                (folder / file[1]).write_text(adapted(text, base, folder) + "\n")
        for command in runs:
            command.text = adapted(command.text, base, folder)
            command.output = [adapted(line, base, folder) for line in command.output]
        endpoints = adapted("127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379", base, folder)
        env = {**os.environ, "PATH": f"{programs}:{os.environ['PATH']}", "HOME": str(folder), "PYTHONPATH": str(ROOT / "clients/python")}
        env.update(QUORATE_ENDPOINTS=endpoints, ETCDCTL_ENDPOINTS=endpoints, ETCDCTL_API="3")
        # The shell's own output is only about its jobs, so discard it.
        line = ["bash", "-c", script(runs, results)]
        nothing = subprocess.DEVNULL
        shell = subprocess.Popen(line, cwd=folder, env=env, stdin=nothing, stdout=nothing, stderr=nothing, start_new_session=True)
        try:
            shell.wait(PAGE_WITHIN_S)
        except subprocess.TimeoutExpired:
            pass
        end_group(shell)
        failures = []
        for number, command in enumerate(runs):
            status, printed = results / f"{number}.status", results / f"{number}.out"
            ended = status.read_text().strip() if status.exists() else "none"
            difference = command.difference(ended, printed.read_text(errors="replace") if printed.exists() else "")
            if difference:
                failures.append(f"{command.place}: {command.text}\n{difference}")
        return failures


def lists(binary: Path) -> Iterator[tuple[str, str, bool]]:
    """Yields each item that a page must list: the page, the item, and whether the check passed."""

    def printed(*arguments: str) -> str:
        return subprocess.run([binary, *arguments], text=True, capture_output=True, check=True).stdout

    page = (ROOT / "docs/reference/command-line.md").read_text()
    listed = printed("--help").split("Commands:", 1)[1].split("Options:", 1)[0]
    for name in re.findall(r"^  (\w+) ", listed, re.MULTILINE):
        yield "docs/reference/command-line.md", f"quorate {name}", name == "help" or f"`quorate {name}" in page
    page = (ROOT / "docs/reference/settings.md").read_text()
    for name in re.findall(r"^  (\w+) = ", printed("serve", "--help"), re.MULTILINE):
        yield "docs/reference/settings.md", name, f"`{name}`" in page
    program = binary.read_bytes()
    for row in (ROOT / "docs/operate/troubleshooting.md").read_text().splitlines():
        if message := re.match(r"\| `([^`]+)` \|", row):
            # Drop the prefix, which the program adds. Look only for the long fixed parts, because the compiler may split short strings.
            text = re.sub(r"^(etcdserver|quorate): (mvcc: )?", "", message[1])
            parts = [part for part in text.split("…") if len(part) > 16]
            yield "docs/operate/troubleshooting.md", message[1], all(part.strip().encode() in program for part in parts)


def links(page: Path) -> Iterator[tuple[str, str, bool]]:
    """The links of a page to files here, and whether each leads somewhere."""
    for target in re.findall(r"\]\(((?!https?:)[^)]+)\)", page.read_text()):
        name, _, heading = target.partition("#")
        path = page.parent / name if name else page
        is_there = path.exists() and (not heading or heading in headings(path))
        yield str(page.relative_to(ROOT)), f"link to {target}", is_there


def indexed() -> Iterator[tuple[str, str, bool]]:
    """The pages of the manual, and whether the index links to each."""
    index = ROOT / "docs/README.md"
    for page in sorted(index.parent.glob("*/*.md")):
        name = page.relative_to(index.parent)
        yield "docs/README.md", f"link to {name}", f"]({name})" in index.read_text()


def headings(page: Path) -> set[str]:
    """The anchors of a page's headings."""
    titles = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


def main() -> int:
    if len(sys.argv) < 2:
        raise SystemExit(__doc__)
    binary = Path(sys.argv[1]).resolve()
    signal.signal(signal.SIGTERM, lambda *_: sys.exit(1))
    pages = [Path(name).resolve() for name in sys.argv[2:]] or PAGES
    passed = 0
    failures: list[str] = []
    left_out: list[str] = []
    with concurrent.futures.ThreadPoolExecutor(PAGES_AT_ONCE) as pool:
        for page, done in zip(pages, pool.map(lambda page: run_page(binary, page), pages)):
            print(f"{page.relative_to(ROOT)}: {done[0]} ran as it says, {len(done[1])} did not, {len(done[2])} left out", flush=True)
            passed += done[0]
            failures += done[1]
            left_out += done[2]
    checks = [check for page in pages for check in links(page)]
    if len(sys.argv) == 2:
        checks += [check for page in OTHER_PAGES for check in links(page)]
        checks += [*indexed(), *lists(binary)]
    for place, what, is_there in checks:
        passed += is_there
        if not is_there:
            failures.append(f"{place}: this is not there: {what}")
    for failure in failures:
        print(f"\nFAILED {failure}")
    print(f"docs: {passed} passed, {len(failures)} failed, {len(left_out)} skipped")
    return 1 if failures else 0


if __name__ == "__main__":
    sys.exit(main())
