#!/usr/bin/env python3
"""chromium.py ARGUMENTS...: runs the program that the variable CHROMIUM names, without netlink.

Chromium ends all requests with ERR_NETWORK_CHANGED when it hears that any interface has got or lost an address, and other tests make bridges.
"""

import errno
import os
import socket
import sys

if __name__ == "__main__":
    sys.path.append(os.path.join(os.path.dirname(__file__), "../rig"))  # without the package, which takes long to import
    from seccomp import ALLOW, ARGUMENT, FAIL, JUMP_IF_EQUAL, LOAD_WORD, NUMBER, RETURN, SOCKET, install

    install([
        (LOAD_WORD, 0, 0, NUMBER),
        (JUMP_IF_EQUAL, 0, 3, SOCKET),
        (LOAD_WORD, 0, 0, ARGUMENT),
        (JUMP_IF_EQUAL, 0, 1, socket.AF_NETLINK),
        (RETURN, 0, 0, FAIL | errno.EAFNOSUPPORT),
        (RETURN, 0, 0, ALLOW),
    ])
    os.execv(os.environ["CHROMIUM"], [os.environ["CHROMIUM"], *sys.argv[1:]])
