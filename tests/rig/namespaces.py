"""Namespaces for the test itself, in which it may listen on all addresses, change routes and mount. Needs root.

A namespace belongs to a thread. The sockets, threads and processes that the thread makes meanwhile stay in it.
"""

from __future__ import annotations

import contextlib
import ctypes
import os
from collections.abc import Iterator

from .process import run

CLONE_FS, CLONE_NEWNS, CLONE_NEWNET = 0x200, 0x20000, 0x40000000


@contextlib.contextmanager
def own_namespaces() -> Iterator[None]:
    """A new network, which has only loopback, and mounts that nobody else sees. Raises PermissionError if this user may not have them."""
    directory = os.getcwd()
    with open("/proc/thread-self/ns/net") as network, open("/proc/thread-self/ns/mnt") as mounts:
        call("unshare", CLONE_NEWNET | CLONE_NEWNS)
        try:
            run("mount", "--make-rprivate", "/")
            run("ip", "link", "set", "lo", "up")
            yield
        finally:
            call("setns", network.fileno(), CLONE_NEWNET)
            call("unshare", CLONE_FS)  # a thread cannot change its mounts while it shares its root with another thread
            call("setns", mounts.fileno(), CLONE_NEWNS)
            os.chdir(directory)  # setns has reset it


@contextlib.contextmanager
def network_of(pid: int) -> Iterator[None]:
    """Visits the network of another process."""
    with open(f"/proc/{pid}/ns/net") as theirs, open("/proc/thread-self/ns/net") as ours:
        call("setns", theirs.fileno(), CLONE_NEWNET)
        try:
            yield
        finally:
            call("setns", ours.fileno(), CLONE_NEWNET)


def call(name: str, *arguments: int) -> None:
    """Python has these system calls only since 3.12."""
    if getattr(ctypes.CDLL(None, use_errno=True), name)(*arguments) != 0:
        number = ctypes.get_errno()
        raise OSError(number, f"{name}: {os.strerror(number)}")
