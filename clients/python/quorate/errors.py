"""What can go wrong, and what is known then."""

from __future__ import annotations

from typing import Any

#: etcd's API has no status of its own for these. Their texts are part of the protocol.
NEEDS_LOGIN = ("etcdserver: user name is empty", "etcdserver: invalid auth token", "etcdserver: revision of auth store is old")
PERMISSION_DENIED = "etcdserver: permission denied"
NO_SPACE = "etcdserver: mvcc: database space exceeded"


class Error(Exception):
    """Any failure of a request, a lock or a lease."""


class Held(Error):
    """Somebody else has the lock, and the time to wait is over."""


class Lost(Error):
    """The lock or the lease is lost. Somebody else may have the lock, and the lease's keys may be gone."""


class Refused(Error):
    """The cluster refuses the request, and did nothing. The text says why."""

    #: The HTTP status, such as 409 for a deadlock, 413 for a value that is too long, or 507 for a full disk.
    status = 400
    #: For a request about workflows, the name that Step Functions has for the refusal, such as `ExecutionAlreadyExists`.
    exception: str | None = None


class Unauthenticated(Refused):
    """The cluster has users, and the credentials are missing or wrong."""

    status = 401


class PermissionDenied(Refused):
    """No role of the user allows the request."""

    status = 403


class Compacted(Refused):
    """The history that the request needs is forgotten. Read the keys again, and watch after the revision of that answer."""

    status = 410


class Unreachable(Error):
    """No node answers. Unless it is `Unknown`, nothing was done."""


class Unknown(Unreachable):
    """The request was sent and no answer came: it was done, or will be when its node wakes, or never. Look before sending it again."""


class Failure(Exception):
    """Raised by a function to say that no attempt with this operation id has had an effect. `Retry` and `Catch` match `error`."""

    def __init__(self, error: str, cause: str = "") -> None:
        super().__init__(error, cause)
        self.error = error
        self.cause = cause


def error_of(status: int, answer: Any) -> Error:
    """The exception for an answer that is no success."""
    why = refusal(answer, status)
    if asks_for_login(status, answer):
        return Unauthenticated(why)
    if status == 403 or why == PERMISSION_DENIED:
        return PermissionDenied(why)
    if status == 410:
        return Compacted(why)
    if why == NO_SPACE:
        status = 507
    if status == 429:
        return Unreachable(why)
    if status in (502, 504):
        return Unknown(why)
    refused = Refused(why)
    refused.status = status
    refused.exception = answer.get("exception") if isinstance(answer, dict) else None
    return refused


def write_error_of(status: int, answer: Any) -> Error:
    """The same for a write, which a node may have done before it failed."""
    error = error_of(status, answer)
    return Unknown(str(error)) if status in (499, 500) and type(error) is Refused else error


def is_busy(status: int, answer: Any) -> bool:
    """Whether the node did nothing for lack of capacity, so that another one may serve the request."""
    return status == 429 and refusal(answer, status) != NO_SPACE


def asks_for_login(status: int, answer: Any) -> bool:
    """Whether a request was refused because its token is missing or no longer valid."""
    return status == 401 or (status in (400, 500) and refusal(answer, status) in NEEDS_LOGIN)


def refusal(answer: Any, status: int, otherwise: str | None = None) -> str:
    """Why a node refuses."""
    said = answer.get("error") if isinstance(answer, dict) else answer
    return str(said or otherwise or f"status {status}")
