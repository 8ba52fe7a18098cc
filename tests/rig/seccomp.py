"""Filters for system calls, which hold for this process and all that it starts. See seccomp(2)."""

import ctypes
import os
import platform
import struct
import sys

SECCOMP, SOCKET, FSYNC, FDATASYNC = {"x86_64": (317, 41, 74, 75), "aarch64": (277, 198, 82, 83)}[platform.machine()]
PR_SET_NO_NEW_PRIVS = 38
SET_MODE_FILTER, NEW_LISTENER = 1, 8
LOAD_WORD, JUMP_IF_EQUAL, RETURN = 0x20, 0x15, 0x06
#: Where a filter finds the number of the call, and its first argument.
NUMBER, ARGUMENT = 0, 16
ALLOW, NOTIFY, FAIL = 0x7FFF0000, 0x7FC00000, 0x00050000


def install(program: list[tuple[int, int, int, int]], flags: int = 0) -> int:
    """With `NEW_LISTENER`, returns the descriptor on which the kernel announces calls."""
    code = ctypes.create_string_buffer(b"".join(struct.pack("HBBI", *instruction) for instruction in program))
    libc = ctypes.CDLL(None, use_errno=True)
    libc.prctl(PR_SET_NO_NEW_PRIVS, 1, 0, 0, 0)
    result: int = libc.syscall(SECCOMP, SET_MODE_FILTER, flags, struct.pack("HP", len(program), ctypes.addressof(code)))
    if result < 0:
        sys.exit(f"cannot filter system calls: seccomp: {os.strerror(ctypes.get_errno())}")
    return result
