"""Leases: keys that are deleted when their program ends or is cut off."""

from __future__ import annotations

import contextlib
import json
import secrets
from types import TracebackType
from typing import TYPE_CHECKING

from .clock import chip_clock
from .errors import Lost, Unreachable, error_of, refusal
from .node import KEEP_ALIVE_PATH
from .renewal import Renewed

if TYPE_CHECKING:
    from typing_extensions import Self

    from .client import Client

#: The refusal of a second grant with the same id. The text is part of etcd's protocol.
LEASE_EXISTS = "etcdserver: lease already exists"


class Lease(Renewed):
    """A lease that a thread renews until `revoke`. `with` revokes it at its end, and raises `Lost` if it was lost before."""

    def __init__(self, client: Client, duration: int) -> None:
        if duration < 1 or duration != int(duration):
            raise ValueError("a lease lasts for whole seconds, from 1 on")
        super().__init__(client, duration, every=min(duration / 6, 2))
        #: For `Client.put` and `Put`. The client chooses it, so that a grant that is repeated at another node makes no second lease.
        self.id = secrets.randbits(62) | 1
        asked = chip_clock()
        status, answer = client.request("POST", "/v3/lease/grant", json.dumps({"ID": self.id, "TTL": int(duration)}))
        if status != 200 and refusal(answer, status) != LEASE_EXISTS:
            raise error_of(status, answer)
        if chip_clock() - asked > self._every:  # such as after a silent node: too little of the duration may be left
            asked = chip_clock()
            self._prove(self._usable())
        self._start_renewing(f"lease {self.id:x}", asked, self._prove)

    def revoke(self) -> None:
        """Ends the lease, and deletes its keys. If that raises an error, the lease ends after its duration."""
        with self._guard:
            self._over.set()
        status, answer = self._client.request("POST", "/v3/lease/revoke", json.dumps({"ID": self.id}))
        if status not in (200, 404):
            raise error_of(status, answer)

    def _prove(self, timeout: float) -> None:
        status, answer = self._client.request("POST", KEEP_ALIVE_PATH, json.dumps({"ID": self.id}), timeout)
        if status != 200 or not isinstance(answer, dict) or "result" not in answer:
            raise error_of(status, answer)
        if int(answer["result"].get("TTL", 0)) <= 0:
            raise Lost("the lease has expired or was revoked")

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        is_revoked = self._over.is_set() and self._why is None
        try:
            if kind is None and not is_revoked:
                self.check()
        finally:
            with contextlib.suppress(Unreachable):  # it ends by itself
                self.revoke()
