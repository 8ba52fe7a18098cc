"""A client of Quorate: keys, transactions, watches, leases, elections, and locks that know how stale they are.

`Client` has all of them, and `quorate.aio.Client` the same for asyncio. `App` has workflows as code, and `Worker` does the tasks of activities.
"""

from .client import Client
from .clock import chip_clock
from .election import Leader
from .errors import Compacted, Error, Failure, Held, Lost, PermissionDenied, Refused, Unauthenticated, Unknown, Unreachable
from .keys import Entry, Fenced, Listing
from .lease import Lease
from .lock import WAIT_MAX_S, Lock
from .node import ANSWER_WITHIN_S
from .target import Target
from .txn import Compare, Delete, Get, Outcome, Put
from .watch import Change, Watch
from .worker import Task, Worker
from .workflows.app import App
from .workflows.commands import Statement
from .workflows.context import Context
from .workflows.failures import ExecutionFailed, StepFailed, TimedOut
from .workflows.functions import Retry
from .workflows.handle import Handle
from .workflows.payloads import Codec
from .workflows.steps import current_task

__all__ = [
    "ANSWER_WITHIN_S",
    "WAIT_MAX_S",
    "App",
    "Change",
    "Client",
    "Codec",
    "Compacted",
    "Compare",
    "Context",
    "Delete",
    "Entry",
    "Error",
    "ExecutionFailed",
    "Failure",
    "Fenced",
    "Get",
    "Handle",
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
    "Retry",
    "Statement",
    "StepFailed",
    "Target",
    "Task",
    "TimedOut",
    "Unauthenticated",
    "Unknown",
    "Unreachable",
    "Watch",
    "Worker",
    "chip_clock",
    "current_task",
]
