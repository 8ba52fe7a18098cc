#!/usr/bin/env python3
"""slow_disk.py SWITCH SECONDS COMMAND...: runs COMMAND, whose syncs take SECONDS longer while the file SWITCH exists.

A seccomp filter makes the kernel ask a child of this program before each `fsync` and `fdatasync`; see seccomp_unotify(2). The child is in
the command's process group, and ends with it. Rejected: attaching strace, because it stops the program at every other system call, too.
"""

import collections
import contextlib
import ctypes
import fcntl
import os
import platform
import select
import struct
import sys
import time

SECCOMP, FSYNC, FDATASYNC = {"x86_64": (317, 74, 75), "aarch64": (277, 82, 83)}[platform.machine()]
PR_SET_NO_NEW_PRIVS = 38
SET_MODE_FILTER, NEW_LISTENER = 1, 8
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
ALLOW, NOTIFY = 0x7FFF0000, 0x7FC00000
NOTIF_RECV, NOTIF_SEND, CONTINUE = 0xC0502100, 0xC0182101, 1
NOTICE_BYTES = 80


def hold_syncs() -> int:
    """Installs the filter, and returns the descriptor on which the kernel announces each sync."""
    program = [
        (LOAD_WORD, 0, 0, 0),  # the number of the system call
        (JUMP_IF_EQUAL, 2, 0, FSYNC),
        (JUMP_IF_EQUAL, 1, 0, FDATASYNC),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    ]
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    notices = libc.syscall(SECCOMP, SET_MODE_FILTER, NEW_LISTENER, struct.pack("HP", len(program), ctypes.addressof(code)))
    if notices < 0:
        sys.exit(f"cannot delay syncs: seccomp: {os.strerror(ctypes.get_errno())}")
    return notices


def release(notices: int, sync: bytes) -> None:
    with contextlib.suppress(FileNotFoundError):  # a signal interrupted the call, and the kernel will announce it again
        fcntl.ioctl(notices, NOTIF_SEND, bytearray(sync + struct.pack("qiI", 0, 0, CONTINUE)))


def supervise(notices: int, switch: str, seconds: float) -> None:
    held = collections.deque()
    while True:
        wait = max(0, held[0][0] - time.monotonic()) if held else None
        if select.select([notices], [], [], wait)[0]:
            notice = bytearray(NOTICE_BYTES)
            with contextlib.suppress(FileNotFoundError):
                fcntl.ioctl(notices, NOTIF_RECV, notice)
                if os.path.exists(switch):
                    held.append((time.monotonic() + seconds, bytes(notice[:8])))
                else:
                    release(notices, bytes(notice[:8]))
        while held and held[0][0] <= time.monotonic():
            release(notices, held.popleft()[1])


if __name__ == "__main__":
    if len(sys.argv) < 4:
        sys.exit(__doc__)
    listener = hold_syncs()
    if os.fork() == 0:
        supervise(listener, sys.argv[1], float(sys.argv[2]))
    os.execvp(sys.argv[3], sys.argv[3:])
