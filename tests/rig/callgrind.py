"""Runs a node under valgrind's callgrind, which counts instructions and calls."""

from __future__ import annotations

from pathlib import Path

#: `rustix` asks `prctl` where the vDSO is, which valgrind 3.19 has unmapped. If that call fails, it reads a file that valgrind corrects.
WITHOUT_PRCTL = ["strace", "-D", "--seccomp-bpf", "-f", "-qq", "-o", "/dev/null", "-e", "trace=prctl", "-e", "inject=prctl:error=EINVAL"]


def under_callgrind(folder: str | Path, *flags: str) -> list[str]:
    """The words before the program. Its counts go to `folder`/counts-PID."""
    return [*WITHOUT_PRCTL, "valgrind", "--tool=callgrind", "--fair-sched=yes", f"--callgrind-out-file={folder}/counts-%p", *flags]
