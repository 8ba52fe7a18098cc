"""Faults of one node's disk: a file system of its own to fill and to throttle, which needs root, and syncs that are slow, hang or fail."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path

from .process import attempt, run

#: The image is sparse, so only written blocks take space.
DISK_BYTES = 2 << 30
#: To fill a disk in memory takes that much memory.
MEMORY_DISK_BYTES = 256 << 20
#: A sync takes two to four writes.
SLOW_WRITES_PER_S = 40
GROUPS = Path("/sys/fs/cgroup/blkio")


def can_be_slow() -> bool:
    return (GROUPS / "blkio.throttle.write_iops_device").exists()


class Disk:
    """A context manager that mounts a new disk at `folder`."""

    def __init__(self, folder: Path) -> None:
        self.folder, self.image = folder, folder.with_suffix(".image")

    def __enter__(self) -> Disk:  # noqa: PYI034
        self.folder.mkdir(parents=True)
        with self.image.open("wb") as image:
            image.truncate(DISK_BYTES)
        run("mkfs.ext4", "-q", "-F", "-m", "0", self.image)
        run("mount", "-o", "loop", self.image, self.folder)
        return self

    def __exit__(self, *_: object) -> None:
        attempt("umount", "-l", self.folder)
        self.image.unlink()

    @contextlib.contextmanager
    def full(self) -> Iterator[None]:
        filler, left = self.folder / "filler", os.statvfs(self.folder)
        piece, end = left.f_bavail * left.f_bsize, 0
        try:
            with filler.open("wb") as file:
                while piece >= left.f_bsize:  # the file's own metadata takes some of the room
                    try:
                        os.posix_fallocate(file.fileno(), end, piece)
                        end += piece
                    except OSError:
                        piece //= 2
            yield
        finally:
            filler.unlink()

    @contextlib.contextmanager
    def slow(self, pid: int) -> Iterator[None]:
        """Throttles the writes of one process."""
        group, device = GROUPS / f"quorate-{os.getpid()}-{self.folder.name}", self.folder.stat().st_dev
        group.mkdir()
        try:
            (group / "blkio.throttle.write_iops_device").write_text(f"{os.major(device)}:{os.minor(device)} {SLOW_WRITES_PER_S}")
            (group / "cgroup.procs").write_text(str(pid))
            yield
        finally:
            for member in (group / "cgroup.procs").read_text().split():
                with contextlib.suppress(ProcessLookupError):
                    (GROUPS / "cgroup.procs").write_text(member)
            group.rmdir()


class MemoryDisk(Disk):
    """A disk whose syncs take no time, whatever else the machine writes. It cannot be throttled."""

    def __enter__(self) -> MemoryDisk:  # noqa: PYI034
        self.folder.mkdir(parents=True)
        run("mount", "-t", "tmpfs", "-o", f"size={MEMORY_DISK_BYTES}", "disk", self.folder)
        return self

    def __exit__(self, *_: object) -> None:
        attempt("umount", "-l", self.folder)


class Syncs:
    """The syncs of a program that is started behind `prefix`. Each fault is a context manager."""

    def __init__(self, switch: Path) -> None:
        self.switch = switch
        self.prefix = [sys.executable, "-IS", str(Path(__file__).with_name("syncs.py")), str(switch)]

    def slow(self, seconds: float) -> contextlib.AbstractContextManager[None]:
        return self.suffering(str(seconds))

    def hanging(self) -> contextlib.AbstractContextManager[None]:
        return self.suffering("inf")

    def failing(self) -> contextlib.AbstractContextManager[None]:
        return self.suffering("EIO")

    @contextlib.contextmanager
    def suffering(self, fault: str) -> Iterator[None]:
        draft = self.switch.with_suffix(".draft")
        draft.write_text(fault)
        draft.replace(self.switch)
        try:
            yield
        finally:
            self.switch.unlink()
