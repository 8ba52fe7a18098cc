"""A target of the proxy that exists for as long as this process renews its lease.

After each renewal a thread looks at the target's key:

| the key | the thread |
| --- | --- |
| has our lease | notes its settings, which an operator may have changed |
| is gone | writes it again as it saw it last, so that a weight or a drain survives a lost lease |
| has another lease | leaves it: a successor has taken the address |

A candidate also has a place in the election of its service, under the same lease, while it has the address and is not drained.
Rejected: a `Lease`, which gives up before the cluster does. Its key would then look like that of a successor until it expires.
"""

from __future__ import annotations

import contextlib
import json
import logging
import secrets
import threading
import urllib.parse
from collections.abc import Mapping
from types import TracebackType
from typing import TYPE_CHECKING, Any

from . import keys
from .errors import Error, Refused, Unreachable, error_of, refusal, write_error_of
from .keys import Entry
from .lease import LEASE_EXISTS
from .node import ANSWER_WITHIN_S, KEEP_ALIVE_PATH

if TYPE_CHECKING:
    from typing_extensions import Self

    from .client import Client

#: The shortest term of the lease, in seconds.
DURATION_MIN_S = 2
#: The pause after a round that has failed, in seconds.
RETRY_PAUSE_S = 0.25

log = logging.getLogger("quorate.target")


class Target:
    """A registered server. `with` removes it at its end."""

    def __init__(self, client: Client, service: str, address: str, settings: Mapping[str, Any] | None, duration: int, campaign: bool) -> None:
        if duration < DURATION_MIN_S or duration != int(duration):
            raise ValueError(f"the lease of a target lasts for whole seconds, from {DURATION_MIN_S} on")
        self.service, self.address = service, address
        self._client = client
        self._duration = int(duration)
        self._settings = dict(settings or {})
        self._key = f"quorate/services/{service}/targets/{address}"
        service_path = "/v1/services/" + urllib.parse.quote(service, safe="")
        self._path = f"{service_path}/targets/{urllib.parse.quote(address, safe='')}"
        self._election = self._election_of(service_path) if campaign else None
        self._lease: int | None = None
        self._was_registered = False
        self._has_left = threading.Event()
        try:
            self._look()
        except BaseException:
            with contextlib.suppress(Error):  # it ends by itself
                self._revoke()
            raise
        self._thread = threading.Thread(target=self._stay, daemon=True, name=f"target {address}")
        self._thread.start()

    def leave(self) -> None:
        """Removes the target. If that raises an error, the target ends after its duration.

        Proxies hear of it a moment later, so let the server go on for about a second.
        """
        self._has_left.set()
        self._thread.join()  # its last round may still get a new lease
        self._revoke()

    def _stay(self) -> None:
        is_failing = False
        while not self._has_left.wait(RETRY_PAUSE_S if is_failing else self._duration / 3):
            try:
                self._look()
                is_failing = False
            except Error as error:
                if not is_failing:
                    log.warning("cannot register %s in %s, trying again: %s", self.address, self.service, error)
                is_failing = True

    def _look(self) -> None:
        """One round: renews the lease, and follows the table."""
        lease = self._renew_or_grant()
        stored = self._read(self._key)
        is_own = stored is not None and stored.lease == lease
        if stored is not None and is_own:
            self._note(stored.value)
        elif stored is None or not self._was_registered:
            is_own = self._write(lease)
        self._was_registered = True
        if self._election is None:
            return
        candidate = f"{self._election}/{lease:x}"
        is_willing = is_own and self._settings.get("draining") is not True and self._settings.get("weight") != 0
        is_candidate = self._read(candidate) is not None
        if is_willing and not is_candidate:
            self._client.put(candidate, self.address, lease)
        elif is_candidate and not is_willing:
            self._client.delete(candidate)

    def _renew_or_grant(self) -> int:
        if self._lease is not None:
            status, answer = self._client.request("POST", KEEP_ALIVE_PATH, json.dumps({"ID": self._lease}), self._haste())
            if status != 200 or not isinstance(answer, dict) or "result" not in answer:
                raise error_of(status, answer)
            if int(answer["result"].get("TTL", 0)) > 0:
                return self._lease
            log.warning("the lease of %s in %s ran out or was revoked: registering again", self.address, self.service)
            self._lease = None
        lease = secrets.randbits(62) | 1
        status, answer = self._client.request("POST", "/v3/lease/grant", json.dumps({"ID": lease, "TTL": self._duration}))
        if status != 200 and refusal(answer, status) != LEASE_EXISTS:
            raise error_of(status, answer)
        self._lease = lease
        return lease

    def _haste(self) -> float:
        """How long a node may take while the lease runs, in seconds."""
        return min(ANSWER_WITHIN_S, max(1.0, self._duration / 3))

    def _read(self, key: str) -> Entry | None:
        status, answer = self._client.request("GET", keys.path_of(key), timeout=self._haste(), headers={"accept": "application/json"})
        if status not in (200, 404):
            raise error_of(status, answer)
        return keys.entry_of(answer) if status == 200 else None

    def _note(self, value: bytes) -> None:
        with contextlib.suppress(ValueError):  # whoever may write the key can write anything
            seen = json.loads(value)
            if isinstance(seen, dict):
                self._settings = seen

    def _write(self, lease: int) -> bool:
        """Writes the key through `/v1`, which validates it. Returns False if a successor has come since the key was read."""
        condition = "&if_revision=0" if self._was_registered else ""
        status, answer = self._client.request("PUT", f"{self._path}?lease={lease:x}{condition}", json.dumps(self._settings), self._duration / 2)
        if status not in (200, 412):
            raise write_error_of(status, answer)
        return status == 200

    def _revoke(self) -> None:
        if self._lease is None:
            return
        status, answer = self._client.request("POST", "/v3/lease/revoke", json.dumps({"ID": self._lease}))
        if status not in (200, 404):
            raise error_of(status, answer)
        self._lease = None

    def _election_of(self, service_path: str) -> str:
        election = keys.call(self._client, "GET", service_path)["settings"].get("election")
        if not election:
            raise Refused(f"{self.service} follows no election: `quorate service update {self.service} --election NAME` gives it one")
        return str(election)

    def __enter__(self) -> Self:
        return self

    def __exit__(self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None) -> None:
        with contextlib.suppress(Unreachable):  # it ends by itself
            self.leave()
