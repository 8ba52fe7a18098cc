"""Requests to a cluster: which node is asked, and when another one may be asked the same.

When a node falls silent with a request, nobody knows whether it was done, or will be when the node wakes. Then an older write would undo a newer
one. So it depends on the request what becomes of it:

| the request | the next node |
| --- | --- |
| reads, is about a lock or a lease, or is a worker's | is asked the same: twice does no harm |
| writes keys | is asked the same, with the same operation id: the cluster does it once |
| is anything else | is not asked: `Unknown` says so |

The request itself may be what killed its node. So it is repeated once at most, unless it is about a lock or a lease. Nodes that were dead
before never get the request, and do not count.
"""

from __future__ import annotations

import os
import secrets
import socket
import ssl
import threading
from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping
from typing import TYPE_CHECKING, Any, TypeVar, overload

from . import election, keys, txn
from .election import Leader
from .errors import Unknown, Unreachable, is_busy
from .keys import Entry, Fenced, Listing
from .lease import Lease
from .lock import Lock
from .login import LOGIN_PATH, Login
from .node import ANSWER_WITHIN_S, Body, Headers, Node, Unanswered, addresses, whole
from .target import Target
from .txn import Compare, Delete, Operation, Outcome, Put
from .watch import Watch
from .workflows import handle
from .workflows.handle import Handle

if TYPE_CHECKING:
    from .workflows.context import Context

T = TypeVar("T")
R = TypeVar("R")

#: Where a cluster is looked for if neither the program nor `QUORATE_ENDPOINTS` names one.
DEFAULT_ENDPOINTS = "127.0.0.1:2379"
#: How long a node may take to say that it is there while there are others to ask, in seconds.
ALIVE_WITHIN_S = 2.0
#: The least time that a node gets to check a password, in seconds.
LOGIN_WITHIN_S = 2.0

#: The header that has the operation id of a write, by where the path begins.
OPERATION_ID = {
    "/v1/kv/": "Idempotency-Key",
    "/v1/txn": "Idempotency-Key",
    "/v3/kv/put": "Grpc-Metadata-Quorate-Operation-Id",
    "/v3/kv/deleterange": "Grpc-Metadata-Quorate-Operation-Id",
    "/v3/kv/txn": "Grpc-Metadata-Quorate-Operation-Id",
}
#: How a write may be refused for its id alone: some kinds of keyspace remember none, and there may be too many. Nothing was done.
REFUSES_IDS = (400, 409, 429)
#: Refusals that come before the id is looked up, and so do not say what another node did with it.
REFUSES_EARLY = (401, 403, 507)
#: Requests about locks and leases go to every node if need be: their holder depends on them, and a node may die while they merely wait.
LOCKS_AND_LEASES = ("/v1/locks/", "/v3/lease/", "/v3/lock/")
#: The request of workers.
EXCHANGE_PATH = "/v1/tasks/exchange"
#: What may be done twice, though its method is none that reads.
HARMLESS = ("/v3/kv/range", "/v3/election/leader", EXCHANGE_PATH, *LOCKS_AND_LEASES)
#: How many nodes may die or fall silent with any other request.
VICTIMS_MAX = 2


class Client:
    """A way to a cluster. The first node that answers is asked, and stays the first as long as it does."""

    def __init__(
        self,
        endpoints: str | Iterable[str] | None = None,
        *,
        tls: ssl.SSLContext | None = None,
        user: str | None = None,
        password: str = "",
    ) -> None:
        """`endpoints` are nodes like `127.0.0.1:2379`, `https://node1:2379` or `[::1]:2379`, as a list or as a text with commas between.
        Without them, the client takes those of `QUORATE_ENDPOINTS`, or else `127.0.0.1:2379`.

        With `tls`, all nodes are reached with TLS. Without it only `https://` nodes are, with the CAs of the system. With `user`, the client
        logs in before the first request, and again when its token has expired.
        """
        if not isinstance(tls, (ssl.SSLContext, type(None))):
            raise TypeError("`tls` takes a context, such as ssl.create_default_context(cafile='ca.crt')")
        self._login = None if user is None else Login(user, password)
        if endpoints is None:
            endpoints = addresses(os.environ.get("QUORATE_ENDPOINTS", "")) or DEFAULT_ENDPOINTS
        self._endpoints = addresses(endpoints)
        self._nodes = [Node(address, tls) for address in self._endpoints]
        self.node_count = len(self._nodes)
        self._first = 0

    def lock(
        self,
        name: str,
        duration: float = 10.0,
        shared: bool = False,
        when_cut_off: str = "release",
        owner: str | None = None,
        reason: str | None = None,
        value: str | None = None,
    ) -> Lock:
        """A lock to be acquired. `duration` is how long it lasts when this machine is not heard any more, in seconds from 0.2 on.

        With `value`, the lock is a candidate in an election, and observers see the value while it is held.
        """
        owner = owner or f"{socket.gethostname()}:{os.getpid()}"
        wish = {"duration_ms": round(duration * 1000), "shared": shared, "when_cut_off": when_cut_off, "owner": owner}
        if reason:
            wish["reason"] = reason
        if value is not None:
            wish["value"] = value
        return Lock(self, name, duration, wish)

    def fenced(self, token: str) -> Fenced:
        """Writes under a lock that another process holds. `token` is its `Lock.token`, or `QUORATE_FENCE` in a command of `quorate lock`."""
        return Fenced(self, token)

    def get(self, key: str | bytes) -> bytes | None:
        """The value of a key, or None if the key does not exist."""
        entry = self.entry(key)
        return None if entry is None else entry.value

    def entry(self, key: str | bytes) -> Entry | None:
        """The value of a key with its revisions, or None if the key does not exist."""
        return keys.read(self, key)

    def entries(self, prefix: str | bytes) -> Listing:
        """All keys that begin with `prefix`, as they were at one revision."""
        return keys.read_all(self, prefix)

    def put(self, key: str | bytes, value: str | bytes, lease: int | None = None) -> int:
        """Writes a key, and returns the revision of the write. With `lease`, a `Lease.id`, the key is deleted when that lease ends."""
        if lease is not None:
            return self.transaction(then=[Put(key, value, lease)]).revision
        return int(keys.call(self, "PUT", keys.path_of(key), keys.as_bytes(value))["revision"])

    def compare_and_set(self, key: str | bytes, value: str | bytes, revision: int) -> int | None:
        """Writes a key only if its last change has `revision`; 0 stands for a key that does not exist.

        Returns the revision of the write, or None if nothing was written.
        """
        outcome = self.transaction([Compare(key, "revision", "=", revision)], [Put(key, value)])
        return outcome.revision if outcome.succeeded else None

    def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        return bool(keys.call(self, "DELETE", keys.path_of(key))["deleted"])

    def delete_prefix(self, prefix: str | bytes) -> int:
        """Deletes all keys that begin with `prefix`, which cannot be empty, and returns how many there were."""
        return txn.delete(self, Delete(prefix, prefix=True))

    def transaction(self, when: Iterable[Compare] = (), then: Iterable[Operation] = (), otherwise: Iterable[Operation] = ()) -> Outcome:
        """Does all of `then` if all of `when` hold, and else all of `otherwise`, at one revision."""
        return txn.commit(self, when, then, otherwise)

    def watch(self, key: str | bytes, *, prefix: bool = False, after: int | None = None) -> Watch:
        """Each change of a key, or of all keys that begin with it: from now on, or after the revision `after`."""
        return Watch(self, key, prefix, after)

    def lease(self, duration: int = 10) -> Lease:
        """A new lease, which a thread renews. `duration` is how long it lasts when this machine is not heard any more, in whole seconds."""
        return Lease(self, duration)

    def leader(self, name: str) -> Leader | None:
        """The leader of an election, or None if nobody leads."""
        return election.read(self, name)[0]

    def observe(self, name: str) -> Iterator[Leader | None]:
        """The present leader of an election, and then each change. Raises `Unreachable` when no node has answered for 10 seconds.

        Leaders that follow each other quickly may be skipped, but never the newest.
        """
        return election.observe(self, name, threading.Event())

    def register(self, service: str, address: str, *, settings: Mapping[str, Any] | None = None, duration: int = 10, campaign: bool = False) -> Target:
        """Makes the server at `address` a target of a service of the proxy, until it leaves. Call this once the server listens.

        `settings` are those of `/v1`, such as `weight`. `duration` is how long the target stays when this process is not heard any more, in
        whole seconds. With `campaign`, it is a candidate in the election that its service follows.
        Only this first registration can fail; afterwards a thread waits out outages and lost leases.
        """
        return Target(self, service, address, settings, duration, campaign)

    @overload
    def start(
        self, workflow: Callable[[Context, T], Awaitable[R]], data: T, /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[R]: ...

    @overload
    def start(
        self, workflow: Callable[[Context], Awaitable[R]], /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[R]: ...

    @overload
    def start(
        self, workflow: str, data: Any = None, /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[Any]: ...

    def start(
        self, workflow: Any, data: Any = None, /, *, name: str | None = None, labels: Mapping[str, str] | None = None, priority: int = 0
    ) -> Handle[Any]:
        """Starts an execution of a function, or of the state machine with this name.

        If an execution has this `name` and the same input, its handle is returned. With another input, that raises `Refused`.
        """
        return handle.start(self, workflow, data, name, labels, priority)

    @overload
    def execution(self, workflow: Callable[..., Awaitable[R]], name: str) -> Handle[R]: ...

    @overload
    def execution(self, workflow: str, name: str) -> Handle[Any]: ...

    def execution(self, workflow: Any, name: str) -> Handle[Any]:
        """The handle of an execution that was started before."""
        return Handle(self, workflow, name)

    def request(
        self,
        method: str,
        path: str,
        body: Body = None,
        timeout: float | None = ANSWER_WITHIN_S,
        headers: Headers | None = None,
    ) -> tuple[int, Any]:
        """The status and the JSON that the first node answers which can. What is no JSON comes as text, or else as bytes.

        Each node may take `timeout` seconds. A write of keys is done once, also when the node that was asked first wakes much later. Raises
        `Unreachable` if no node answers: `Unknown` if it may have been done nevertheless.
        """
        named, body = dict(headers or {}), whole(body)
        is_read = method.upper() in ("GET", "HEAD")
        header = next((its for begin, its in OPERATION_ID.items() if path.startswith(begin)), None)
        has_id = header is not None and header.lower() in (name.lower() for name in named)
        if is_read or has_id or header is None:
            may_repeat = is_read or has_id or path.startswith(HARMLESS)
            return self._ask(method, path, body, timeout, named, may_repeat)[:2]
        with_id = {**named, header: secrets.token_hex(16)}
        status, answer, is_unknown = self._ask(method, path, body, timeout, with_id, True)
        if status not in REFUSES_IDS and not (is_unknown and status in REFUSES_EARLY):
            return status, answer
        if is_unknown:
            raise Unknown(f"a node fell silent with the request, and another one refused it: {answer}")
        return self._ask(method, path, body, timeout, named, False)[:2]

    def _ask(
        self, method: str, path: str, body: bytes | None, timeout: float | None, headers: dict[str, Any], may_repeat: bool
    ) -> tuple[int, Any, bool]:
        """What the first node answers, and whether another one fell silent with the request before."""
        why: list[str] = []
        busy: tuple[int, Any] | None = None
        first, is_unknown, victims = self._first, False, 0
        for step in range(self.node_count):
            at = (first + step) % self.node_count
            patience = ALIVE_WITHIN_S if step + 1 < self.node_count else ANSWER_WITHIN_S
            try:
                status, answer = self._ask_node(self._nodes[at], patience, timeout, method, path, body, headers)
            except Unreachable as error:
                why.append(str(error))
                is_unknown |= isinstance(error, Unknown)
                victims += isinstance(error, Unanswered) and not path.startswith(LOCKS_AND_LEASES)
                if (is_unknown and not may_repeat) or victims == VICTIMS_MAX:
                    break
                continue
            if is_busy(status, answer):
                busy = status, answer
                continue
            # Only a node that answers becomes the first: so threads never push each other back to one that does not.
            self._first = at
            return status, answer, is_unknown
        if is_unknown:
            raise Unknown("no answer, and it is not known whether it was done: " + "; ".join(why))
        if busy:
            return *busy, False
        raise Unreachable("no node answers: " + "; ".join(why))

    def _ask_node(
        self, node: Node, patience: float, timeout: float | None, method: str, path: str, body: bytes | None, headers: dict[str, Any]
    ) -> tuple[int, Any]:
        """What one node answers, after a login if that is needed."""

        def request(credentials: dict[str, str]) -> tuple[int, Any]:
            return node.ask(patience, timeout, method, path, body, {**credentials, **headers})

        def log_in(login: bytes) -> tuple[int, Any]:
            return node.ask(patience, timeout and max(timeout, LOGIN_WITHIN_S), "POST", LOGIN_PATH, login, {})

        return self._login.send(request, log_in, timeout) if self._login else request({})
