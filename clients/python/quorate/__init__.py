"""A client of Quorate: keys, transactions, watches, leases, elections, and locks that know how stale they are.

`Client` has all of them, and `quorate.aio.Client` the same for asyncio. `Worker` does the tasks of workflows.
"""

from .client import Client
from .clock import chip_clock
from .election import Leader
from .errors import Compacted, Error, Held, Lost, PermissionDenied, Refused, Unauthenticated, Unknown, Unreachable
from .keys import Entry, Fenced, Listing
from .lease import Lease
from .lock import WAIT_MAX_S, Lock
from .node import ANSWER_WITHIN_S
from .txn import Compare, Delete, Get, Outcome, Put
from .watch import Change, Watch
from .worker import Failure, Task, Worker

__all__ = [
    "ANSWER_WITHIN_S",
    "WAIT_MAX_S",
    "Change",
    "Client",
    "Compacted",
    "Compare",
    "Delete",
    "Entry",
    "Error",
    "Failure",
    "Fenced",
    "Get",
    "Held",
    "Leader",
    "Lease",
    "Listing",
    "Lock",
    "Lost",
    "Outcome",
    "PermissionDenied",
    "Put",
    "Refused",
    "Task",
    "Unauthenticated",
    "Unknown",
    "Unreachable",
    "Watch",
    "Worker",
    "chip_clock",
]
