"""syncs.py SWITCH COMMAND...: runs COMMAND, whose syncs suffer what the file SWITCH says. `disks.Syncs` writes that file.

| SWITCH holds   | a sync                                   |
|----------------|------------------------------------------|
| (no file)      | goes on at once                          |
| seconds, `inf` | waits so long, or until the file is gone |
| `EIO`          | fails with that error                    |

A seccomp filter makes the kernel ask a child of this program before each `fsync` and `fdatasync`; see seccomp_unotify(2). The child is in
the command's process group, and ends with it. Rejected: attaching strace, because it stops the program at every other system call, too.
"""

import collections
import contextlib
import errno
import fcntl
import os
import select
import struct
import sys
import time

sys.path.append(os.path.dirname(__file__))  # this runs isolated, and outside its package
from seccomp import ALLOW, FDATASYNC, FSYNC, JUMP_IF_EQUAL, LOAD_WORD, NEW_LISTENER, NOTIFY, NUMBER, RETURN, install

NOTIF_RECV, NOTIF_SEND, CONTINUE = 0xC0502100, 0xC0182101, 1
NOTICE_BYTES = 80
#: How often the switch is read while a sync waits.
LOOK_EVERY_S = 0.05


def hold_syncs() -> int:
    """Installs the filter, and returns the descriptor on which the kernel announces each sync."""
    program = [
        (LOAD_WORD, 0, 0, NUMBER),
        (JUMP_IF_EQUAL, 2, 0, FSYNC),
        (JUMP_IF_EQUAL, 1, 0, FDATASYNC),
        (RETURN, 0, 0, ALLOW),
        (RETURN, 0, 0, NOTIFY),
    ]
    return install(program, NEW_LISTENER)


def answer(notices: int, sync: bytes, error: int = 0) -> None:
    """Lets a sync go on, or ends it with the error."""
    with contextlib.suppress(FileNotFoundError):  # a signal interrupted the call, and the kernel will announce it again
        fcntl.ioctl(notices, NOTIF_SEND, bytearray(sync + struct.pack("qiI", 0, -error, 0 if error else CONTINUE)))


def read_switch(switch: str) -> str:
    try:
        with open(switch) as file:
            return file.read()
    except FileNotFoundError:
        return "0"


def supervise(notices: int, switch: str) -> None:
    held = collections.deque()  # when each sync began, and its id
    wait = None
    while True:
        if select.select([notices], [], [], wait)[0]:
            notice = bytearray(NOTICE_BYTES)
            with contextlib.suppress(FileNotFoundError):
                fcntl.ioctl(notices, NOTIF_RECV, notice)
                held.append((time.monotonic(), bytes(notice[:8])))
        fault = read_switch(switch)
        error, delay_s = (errno.EIO, 0) if fault == "EIO" else (0, float(fault))
        while held and held[0][0] + delay_s <= time.monotonic():
            answer(notices, held.popleft()[1], error)
        wait = min(LOOK_EVERY_S, max(0, held[0][0] + delay_s - time.monotonic())) if held else None


if __name__ == "__main__":
    if len(sys.argv) < 3:
        sys.exit(__doc__)
    listener = hold_syncs()
    if os.fork() == 0:
        supervise(listener, sys.argv[1])
    os.execvp(sys.argv[2], sys.argv[2:])
