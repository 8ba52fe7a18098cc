#!/usr/bin/env python3
"""Moves money between two PostgreSQL servers, by two-phase commit and by compensated steps, while every process is killed in turn.

Then it moves money over TLS and through pgbouncer to a server whose standby is promoted again and again.
"""

from __future__ import annotations

import argparse
import itertools
import json
import os
import pathlib
import random
import statistics
import subprocess
import sys
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack
from typing import Any

from databases import ACCOUNTS, BALANCE, Certificates, Database, Pooler, by_commit, by_compensation, settings
from nodes import ARN, ROLE, Nodes, main, until
from standby import Pair

ARGS = argparse.Namespace()
HERE = pathlib.Path(__file__).resolve().parent


class Bank:
    """The nodes, both databases, and one worker beside each node."""

    def __init__(self, nodes: Nodes, stack: ExitStack) -> None:
        self.nodes, self.databases, self.workers = nodes, [], {}
        for at, name in enumerate(("source", "target")):
            self.databases.append(Database(nodes.home / name, nodes.base + 2 * nodes.nodes + at))
            stack.callback(self.databases[-1].crash)
        nodes.settings = settings(*self.databases)
        nodes.up()
        self.aws("create-activity", "--name", "book")
        stack.callback(lambda: [worker.kill() for worker in self.workers.values()])
        for node in range(nodes.nodes):
            self.restart_worker(node)
        self.names, self.moved = itertools.count(), 0

    def aws(self, *words: str) -> Any:
        variables = {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any", "AWS_DEFAULT_REGION": "us-east-1", "PATH": os.environ["PATH"]}
        command = [sys.executable, "-m", "awscli", "--endpoint-url", f"http://{self.nodes.endpoint(0)}", "stepfunctions", *words]
        return json.loads(subprocess.run(command, env=variables, check=True, stdout=subprocess.PIPE, timeout=120).stdout)

    def restart_worker(self, node: int) -> None:
        if node in self.workers:
            self.workers[node].kill()
            self.workers[node].wait()
        addresses = [database.address for database in self.databases]
        self.workers[node] = subprocess.Popen([sys.executable, HERE / "bookkeeper.py", self.nodes.endpoint(node), *addresses])

    def restart_node(self, node: int) -> None:
        self.nodes.kill(node)
        self.nodes.start(node)
        self.nodes.wait(node)

    def faults(self) -> list[Callable[[], object]]:
        nodes = [lambda node=node: self.restart_node(node) for node in range(self.nodes.nodes)]
        databases = [lambda database=database: (database.crash(), database.start()) for database in self.databases]
        return nodes + databases + [lambda node=node: self.restart_worker(node) for node in range(self.nodes.nodes)]

    def transfer(self, machine: str) -> tuple[str, bool]:
        """Starts a transfer. Every fifth one is to an account that does not exist."""
        number = next(self.names)
        to = 0 if number % 5 == 4 else 1 + number * 7 % ACCOUNTS
        return self.nodes.begin(machine, str(number), {"from": 1 + number % ACCOUNTS, "to": to}), to > 0

    def settle(self, transfers: list[tuple[str, bool]]) -> list[float]:
        """Waits for the transfers, checks both totals, and returns how long each successful one took."""
        ends = [self.nodes.ended(execution) for execution, _ in transfers]
        wrong = [end for end, (_, moves) in zip(ends, transfers) if end["status"] != ("SUCCEEDED" if moves else "FAILED")]
        assert not wrong, wrong[:3]
        self.moved += sum(moves for _, moves in transfers)
        until("no branch is in doubt", lambda: not any(it.ask("SELECT count(*) FROM pg_prepared_xacts") for it in self.databases))
        assert self.changes() == [-self.moved, self.moved], (self.changes(), self.moved)
        return [end["stopDate"] - end["startDate"] for end in ends if end["status"] == "SUCCEEDED"]

    def changes(self) -> list[int]:
        return [database.ask("SELECT sum(balance) FROM account") - ACCOUNTS * BALANCE for database in self.databases]


def under_faults(bank: Bank, machine: str, kills: int) -> int:
    transfers, stops, chance = [], threading.Event(), random.Random(ARGS.seed)

    def keep_transferring() -> None:
        while not stops.wait(0.02):
            transfers.append(bank.transfer(machine))
            if len(transfers) > 30:
                bank.nodes.ended(transfers[-30][0])

    with ThreadPoolExecutor(1) as pool:
        transferring = pool.submit(keep_transferring)
        try:
            for fault in itertools.islice(itertools.cycle(bank.faults()), kills):
                time.sleep(0.1 + chance.random() * 0.3)
                fault()
        finally:
            stops.set()
        transferring.result()
    bank.settle(transfers)
    return len(transfers)


def story(nodes: Nodes) -> Iterator[str]:
    with ExitStack() as stack:
        bank = Bank(nodes, stack)
        source, target = bank.databases
        for name, definition, in_transit in (("commit", by_commit(), 0), ("compensation", by_compensation(), 1)):
            created = bank.aws("create-state-machine", "--name", name, "--role-arn", ROLE, "--definition", json.dumps(definition))
            machine = created["stateMachineArn"]
            assert machine == f"{ARN}:stateMachine:{name}"
            times = [took for _ in range(20) for took in bank.settle([bank.transfer(machine)])]
            yield f"{name}: a transfer takes {statistics.median(times) * 1000:.0f} ms at the median"

            target.crash()
            execution = nodes.begin(machine, "while-down", {"from": 1, "to": 1})
            until("an attempt has failed", lambda execution=execution: any(it["type"].endswith("Failed") for it in nodes.history(execution)))
            assert source.ask("SELECT sum(balance) FROM account") == ACCOUNTS * BALANCE - bank.moved - in_transit
            target.start()
            bank.settle([(execution, True)])
            yield f"{name}: while the target is down, the money {'has left' if in_transit else 'stays at'} the source; then it arrives"

            kills = (in_transit and ARGS.compensation_kills) or ARGS.kills
            yield f"{name}: the totals are right after {under_faults(bank, machine, kills)} transfers and {kills} kills, and no branch is in doubt"


class ReplicatedBank:
    """The nodes, the source, and a target with a standby. All connections have TLS, and each host of the target has pgbouncer in front."""

    def __init__(self, nodes: Nodes, stack: ExitStack) -> None:
        self.nodes = nodes
        port = nodes.base + 2 * nodes.nodes
        tls = Certificates(nodes.home / "tls")
        self.source = Database(nodes.home / "source", port, tls)
        stack.callback(self.source.crash)
        self.target = Pair(nodes.home / "target", (port + 1, port + 2), tls)
        stack.callback(self.target.crash)
        self.poolers: dict[int, Pooler] = {}
        for at, server in enumerate((self.target.primary, self.target.standby)):
            pooler = Pooler(nodes.home / f"pooler-{at}", port + 3 + at, server, tls=tls, size=40)
            stack.callback(pooler.crash)
            self.poolers[server.port] = pooler
        target = f"{pooler.address} host=127.0.0.1,127.0.0.1 port={port + 3},{port + 4}"
        nodes.settings = f'[workflows.databases]\nsource = "{self.source.address}"\ntarget = "{target}"\n'
        nodes.up()
        definition = by_commit()
        for branch in definition["States"]["S0"]["Parameters"]["Branches"]:
            branch["Statements"].append({"Sql": "INSERT INTO applied VALUES ($1)", "Parameters.$": "States.Array($$.Execution.Id)"})
        self.machine = nodes.create("commit", definition)
        self.names = itertools.count()
        self.moved = 0

    def transfer(self) -> str:
        number = next(self.names)
        return self.nodes.begin(self.machine, str(number), {"from": 1 + number % ACCOUNTS, "to": 1 + number * 7 % ACCOUNTS})

    def fail_over(self, before: Callable[[], object], *, with_pooler: bool) -> list[dict[str, Any]]:
        """Promotes the standby while money moves. Calls `before` some transfers earlier. Returns how the transfers have ended."""
        executions: list[str] = []
        stops = threading.Event()

        def keep_transferring() -> None:
            while not stops.is_set():
                executions.append(self.transfer())
                if len(executions) > 8:
                    self.nodes.ended(executions[-8])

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
                    self.poolers[self.target.primary.port].crash()
                self.target.fail_over()
                move_some()
            finally:
                stops.set()
            transferring.result()
        self.moved += len(executions)
        ends = [self.nodes.ended(execution) for execution in executions]
        until("no branch is prepared", lambda: not any(it.ask("SELECT count(*) FROM pg_prepared_xacts") for it in self.servers()))
        return ends

    def rebuild_standby(self) -> None:
        self.target.rebuild_standby()
        pooler = self.poolers[self.target.standby.port]
        if pooler.process.poll() is not None:
            pooler.start()

    def servers(self) -> list[Database]:
        return [self.source, self.target.primary]

    def listed(self) -> list[dict[str, Any]]:
        done = self.nodes.quorate("commit", "list", "--output", "json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)["branches"]

    def repair(self) -> set[str]:
        """Checks that exactly the transfers that are half done are listed, and does what a person would. Returns their executions."""
        debited, credited = (set(it.ask("SELECT array_agg(id) FROM applied")) for it in self.servers())
        halves = debited ^ credited
        until(f"exactly {halves} are listed", lambda: {branch["execution"] for branch in self.listed()} == halves)
        for branch in self.listed():
            assert (branch["state"], branch["database"]) == ("mixed", "target"), branch
            self.target.primary.ask(f"UPDATE account SET balance = balance + 1 WHERE id = 1; INSERT INTO applied VALUES ('{branch['execution']}')")
            assert self.nodes.quorate("commit", "resolve", branch["id"], "--repaired").returncode == 0
        changes = [it.ask("SELECT sum(balance) FROM account") - ACCOUNTS * BALANCE for it in self.servers()]
        assert changes == [-self.moved, self.moved], (changes, self.moved)
        return halves


def failovers(nodes: Nodes) -> Iterator[str]:
    with ExitStack() as stack:
        bank = ReplicatedBank(nodes, stack)
        lost = 0
        for number in range(ARGS.failovers):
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
        yield f"failover: in {ARGS.failovers} promotions, asynchronous standbys lost {lost} of {bank.moved} transfers, and each was listed"


if __name__ == "__main__":
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("binary")
    parser.add_argument("--kills", type=int, default=8, help="for each of the two ways; 8 kill every process once, and 0 leaves only the failovers")
    parser.add_argument("--compensation-kills", type=int, help="for compensated steps, if not as many")
    parser.add_argument("--failovers", type=int, default=2, help="synchronous and asynchronous ones in turn")
    parser.add_argument("--seed", type=int, default=1)
    parser.add_argument("--base-port", type=int, default=2700)
    parser.parse_args(namespace=ARGS)
    main("money", ARGS.binary, 3, ARGS.base_port, [story, failovers] if ARGS.kills else [failovers])
