"""Folders in memory and patient nodes, for the files that pytest.ini lists as `lenient`.

Tests share two cores and one disk. On that disk the syncs of a test's nodes wait for all that the other tests write, and a node may
stand still for longer than its lease. A test of failover, time, disks or durability has to live with that, and the others need not.
The Rust tests do the same in crates/quorate/tests/cluster.rs.
"""

from __future__ import annotations

import os
import re

FAILOVER_MIN = "failover_min_ms = 1200"
MEMORY = "/dev/shm"
#: Far more than the tests that run at one time write, so they never fill the memory.
FREE_BYTES_MIN = 8 << 30
#: The plugin sets this before each test.
is_on = False


def parent_folder() -> str | None:
    """Where a workspace goes: into memory if there is plenty and TMPDIR names no other place. None is the usual place."""
    if not is_on or "TMPDIR" in os.environ or not os.access(MEMORY, os.W_OK):
        return None
    memory = os.statvfs(MEMORY)
    has_room = memory.f_bavail * memory.f_frsize >= FREE_BYTES_MIN
    return MEMORY if has_room and not memory.f_flag & os.ST_NOEXEC else None


def with_patience(settings: str) -> str:
    """A node's settings in TOML, with a lease that outlasts a stall unless they choose one themselves."""
    if not is_on or "failover_min_ms" in settings:
        return settings
    extended, tables = re.subn(r"(?m)^\[bounds\]$", f"[bounds]\n{FAILOVER_MIN}", settings)
    return extended if tables else f"bounds.{FAILOVER_MIN}\n{settings}"
