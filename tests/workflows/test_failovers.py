"""Moves money over TLS and through pgbouncer to a PostgreSQL server whose standby is promoted again and again."""

from __future__ import annotations

import itertools
import pathlib
import threading
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from rig import Cluster, until

from .databases import ACCOUNTS, Database, Pooler, by_commit, certificates, listed, settings
from .standby import Pair
from .states import StepFunctions


class ReplicatedBank:
    """The nodes, the source, and a target with a standby. All connections have TLS, and each host of the target has pgbouncer in front."""

    def __init__(self, binary: str, home: pathlib.Path) -> None:
        tls = certificates(home / "tls")
        self.source = Database(home / "source", tls)
        self.target = Pair(home / "target", tls)
        hosts = (self.target.primary, self.target.standby)
        self.poolers = {server.port: Pooler(home / f"pooler-{at}", server, tls=tls, size=40) for at, server in enumerate(hosts)}
        first, second = self.poolers.values()
        target = f"{first.address} host=127.0.0.1,127.0.0.1 port={first.port},{second.port}"
        self.cluster = Cluster(binary, home, settings=settings(source=self.source.address, target=target)).up()
        self.api = StepFunctions(self.cluster)
        definition = by_commit()
        for branch in definition["States"]["S0"]["Parameters"]["Branches"]:
            branch["Statements"].append({"Sql": "INSERT INTO applied VALUES ($1)", "Parameters.$": "States.Array($$.Execution.Id)"})
        self.machine = self.api.create("commit", definition)
        self.names = itertools.count()
        self.moved = 0

    def transfer(self) -> str:
        number = next(self.names)
        return self.api.begin(self.machine, str(number), {"from": 1 + number % ACCOUNTS, "to": 1 + number * 7 % ACCOUNTS})

    def fail_over(self, before: Callable[[], object], *, with_pooler: bool) -> list[dict[str, Any]]:
        """Promotes the standby while money moves. Calls `before` some transfers earlier. Returns how the transfers have ended."""
        executions: list[str] = []
        stops = threading.Event()

        def keep_transferring() -> None:
            while not stops.is_set():
                executions.append(self.transfer())
                if len(executions) > 8:
                    self.api.ended(executions[-8])

        def move_some() -> None:
            count = len(executions) + 12
            until("more money has moved", lambda: len(executions) >= count or transferring.done())

        with ThreadPoolExecutor(1) as pool:
            transferring = pool.submit(keep_transferring)
            try:
                move_some()
                before()
                move_some()
                if with_pooler:
                    self.poolers[self.target.primary.port].kill()
                self.target.fail_over()
                move_some()
            finally:
                stops.set()
            transferring.result()
        self.moved += len(executions)
        ends = [self.api.ended(execution) for execution in executions]
        until("no branch is prepared", lambda: not any(it.prepared() for it in self.servers()))
        return ends

    def rebuild_standby(self) -> None:
        self.target.rebuild_standby()
        pooler = self.poolers[self.target.standby.port]
        if not pooler.pid:
            pooler.start()

    def servers(self) -> list[Database]:
        return [self.source, self.target.primary]

    def repair(self) -> set[str]:
        """Checks that exactly the transfers that are half done are listed, and does what a person would. Returns their executions."""
        debited, credited = (set(it.ask("SELECT array_agg(id) FROM applied")) for it in self.servers())
        halves = debited ^ credited
        until(f"exactly {halves} are listed", lambda: {branch["execution"] for branch in listed(self.cluster)} == halves)
        for branch in listed(self.cluster):
            assert (branch["state"], branch["database"]) == ("mixed", "target"), branch
            self.target.primary.ask(f"UPDATE account SET balance = balance + 1 WHERE id = 1; INSERT INTO applied VALUES ('{branch['execution']}')")
            self.cluster.quorate("commit", "resolve", branch["id"], "--repaired")
        assert [it.change() for it in self.servers()] == [-self.moved, self.moved]
        return halves


@pytest.mark.parametrize("failovers", [2, pytest.param(16, marks=pytest.mark.long)])
def test_each_transfer_that_an_asynchronous_standby_loses_is_listed_and_a_synchronous_one_loses_none(binary, folder, failovers):
    bank = ReplicatedBank(binary, folder)
    lost = 0
    for number in range(failovers):
        if number > 0:
            bank.rebuild_standby()
        is_synchronous = number % 2 == 0
        if is_synchronous:
            bank.target.synchronize()
        # A pooler that outlives its server lets every new connection wait, which takes long.
        with_pooler = number % 4 < 2
        ends = bank.fail_over((lambda: None) if is_synchronous else bank.target.stop_streaming, with_pooler=with_pooler)
        halves = bank.repair()
        assert bool(halves) != is_synchronous, halves
        failed = [end for end in ends if end["status"] != "SUCCEEDED"]
        assert all(end["error"] == "Quorate.Commit.Mixed" and end["executionArn"] in halves for end in failed), failed[:3]
        lost += len(halves)
    print(f"\nin {failovers} promotions, asynchronous standbys lost {lost} of {bank.moved} transfers")
