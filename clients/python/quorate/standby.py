"""Heartbeats at further nodes, for a worker whose own node is late.

A node that stands still looks like one that is far away or has a slow disk. So the overdue request is not given up: its answer may bring
tasks. The heartbeats here ask for none, and their receipts are not read, so they change nothing in the worker.
"""

from __future__ import annotations

import contextlib
import threading

from .client import EXCHANGE_PATH, Client
from .errors import Unreachable
from .node import ANSWER_WITHIN_S, Node


class Standby:
    """Has at most one request under way at each node, and so passes over those that are silent."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._turns = [threading.Lock() for _ in range(client.node_count)]

    def send(self, bodies: list[bytes]) -> None:
        """Sends these exchanges to one node, and does not wait. The node that the client prefers is the last choice."""
        threading.Thread(target=self._send, args=[bodies], daemon=True).start()

    def _send(self, bodies: list[bytes]) -> None:
        first, count = self._client._first, self._client.node_count
        for at in ((first + 1 + step) % count for step in range(count)):
            if self._turns[at].acquire(blocking=False):
                try:
                    if all(self._is_served(self._client._nodes[at], body) for body in bodies):
                        return
                finally:
                    self._turns[at].release()

    def _is_served(self, node: Node, body: bytes) -> bool:
        with contextlib.suppress(Unreachable):
            return self._client._ask_node(node, ANSWER_WITHIN_S, ANSWER_WITHIN_S, "POST", EXCHANGE_PATH, body, {})[0] == 200
        return False
