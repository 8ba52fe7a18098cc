"""Commands, and programs that run in the background.

No process is left behind. Each leads a process group, which the end of its `workspace` kills. If Python itself is killed first, `janitor.py` does it.
"""

from __future__ import annotations

import contextlib
import functools
import os
import shutil
import signal
import subprocess
import sys
import tempfile
from collections.abc import Callable, Iterator, Mapping
from pathlib import Path
from typing import Any, TypeVar

from . import leniency, ports
from .waiting import PATIENCE_S, PAUSE_S_MIN, until

P = TypeVar("P", bound="Process")
#: All processes of the open workspaces, also those that have ended.
processes: list[Process] = []
#: The folders of the open workspaces, the innermost last.
folders: list[Path] = []


class RefusedError(Exception):
    """A command or a server said no. The text has its words."""


def attempt(*words: object, environment: Mapping[str, str] | None = None, **options: Any) -> subprocess.CompletedProcess[str]:
    """Runs a command to its end. `environment` is added to ours, and `options` are those of `subprocess.run`."""
    options = {"input": "", "timeout": PATIENCE_S, "env": {**os.environ, **(environment or {})}, **options}
    return subprocess.run([str(word) for word in words], capture_output=True, text=True, check=False, **options)


def run(*words: object, **options: Any) -> str:
    """Like `attempt`, but the command must succeed."""
    return output(attempt(*words, **options))


def output(done: subprocess.CompletedProcess[str]) -> str:
    """What a successful command printed, without the whitespace around it."""
    if done.returncode:
        raise RefusedError(f"{' '.join(done.args):.500} ended with {done.returncode}: {done.stdout[-2000:]}{done.stderr[-2000:]}")
    return done.stdout.strip()


class Process:
    """A program in the background, which can be started again and again. All that it prints is appended to the file `log`."""

    def __init__(self, log: Path) -> None:
        self.log = log
        self.log_offset = 0
        self.popen: subprocess.Popen[bytes] | None = None
        #: The process group, until it is killed.
        self.group: int | None = None
        processes.append(self)

    def spawn(self: P, *words: object, environment: Mapping[str, str] | None = None, **options: Any) -> P:  # noqa: PYI019
        """`environment` is added to ours, and `options` are those of `subprocess.Popen`."""
        assert not self.pid, f"the program of {self.log} is running already"
        self.kill()  # the children of its last run
        self.log.parent.mkdir(parents=True, exist_ok=True)
        with self.log.open("ab") as log:
            self.log_offset = log.tell()
            options = {"stdin": subprocess.DEVNULL, "stdout": log, "stderr": log, "env": {**os.environ, **(environment or {})}, **options}
            self.popen = subprocess.Popen([str(word) for word in words], start_new_session=True, **options)
        self.group = self.popen.pid
        tell_janitor(f"+{self.group}")
        return self

    @property
    def pid(self) -> int | None:
        """None unless it runs."""
        return self.popen.pid if self.popen and self.popen.poll() is None else None

    def signal(self, what: int) -> None:
        """Sends a signal to the program, and not to its children."""
        pid = self.pid
        assert pid, f"the program is not running: {self.said()[-2000:]}"
        os.kill(pid, what)

    def pause(self) -> None:
        self.signal(signal.SIGSTOP)

    def resume(self) -> None:
        self.signal(signal.SIGCONT)

    @contextlib.contextmanager
    def paused(self) -> Iterator[None]:
        self.pause()
        try:
            yield
        finally:
            self.resume()

    def stop(self) -> int:
        """Asks the program to end, and returns its exit status."""
        self.signal(signal.SIGTERM)
        return self.exit_status()

    def kill(self) -> None:
        """Kills the program and its children, if they run. Afterwards its ports and file locks are free."""
        if self.group is None:
            return
        with contextlib.suppress(ProcessLookupError):
            os.killpg(self.group, signal.SIGKILL)
        tell_janitor(f"-{self.group}")
        self.group = None
        self.exit_status()

    def exit_status(self, patience_s: float = PATIENCE_S) -> int:
        """Waits for the end of the program."""
        assert self.popen, "the program was never started"
        return self.popen.wait(patience_s)

    def said(self) -> str:
        """What it has printed since its last start. The file `log` also has the earlier runs."""
        return self.log.read_bytes()[self.log_offset :].decode(errors="replace") if self.log.exists() else ""

    def says(self, text: str, times: int = 1) -> None:
        """Waits until it has printed the text so often since its last start."""
        self.wait_until(f"{self.log.name} has `{text}`", lambda: self.said().count(text) >= times)

    def wait_until(self, what: str, is_so: Callable[[], object], patience_s: float = PATIENCE_S) -> None:
        """Like `until`, but gives up as soon as the program ends."""

        def look() -> bool:
            has_ended = self.popen is not None and self.popen.poll() is not None
            if is_so():
                return True
            assert not has_ended, f"waited until {what}, but the program ended: {self.said()[-2000:]}"
            return False

        until(what, look, patience_s, pause_s=PAUSE_S_MIN)

    def __enter__(self: P) -> P:  # noqa: PYI019
        return self

    def __exit__(self, *_: object) -> None:
        self.kill()


@contextlib.contextmanager
def workspace() -> Iterator[Path]:
    """A temporary folder. At its end, each `Process` that was made meanwhile is killed, and each port that was claimed meanwhile is free."""
    earlier_processes, earlier_claims = len(processes), len(ports.claims)
    folder = Path(tempfile.mkdtemp(prefix="quorate-", dir=leniency.parent_folder()))
    folder.chmod(0o755)  # nginx and PostgreSQL give up root
    folders.append(folder)
    os.environ["XDG_STATE_HOME"] = str(folder / "state")  # where proxies store their services
    try:
        yield folder
    finally:
        folders.remove(folder)
        if folders:
            os.environ["XDG_STATE_HOME"] = str(folders[-1] / "state")
        while len(processes) > earlier_processes:
            processes.pop().kill()
        while len(ports.claims) > earlier_claims:
            ports.claims.pop().close()
        shutil.rmtree(folder, ignore_errors=True)


def new_folder(name: str) -> Path:
    """A folder in the innermost workspace, whose name begins with `name`."""
    folder = Path(tempfile.mkdtemp(prefix=f"{name}-", dir=folders[-1]))
    folder.chmod(0o755)
    return folder


@functools.cache
def janitor() -> subprocess.Popen[bytes]:
    command = [sys.executable, "-IS", str(Path(__file__).with_name("janitor.py"))]
    return subprocess.Popen(command, stdin=subprocess.PIPE, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, bufsize=0, start_new_session=True)


def tell_janitor(line: str) -> None:
    janitor().stdin.write(f"{line}\n".encode())
