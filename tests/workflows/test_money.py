"""Moves money between two PostgreSQL servers, by two-phase commit and by compensated steps, while every process is killed in turn."""

from __future__ import annotations

import itertools
import json
import pathlib
import statistics
import sys
import threading
import time
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from typing import Any

import pytest
from rig import ROOT, Cluster, Node, Process, run, until

from .databases import ACCOUNTS, Database, by_commit, by_compensation, settings
from .states import ARN, ROLE, StepFunctions

WAYS = {"commit": by_commit(), "compensation": by_compensation()}


class Bank:
    """The nodes, both databases, one worker beside each node, and a machine for each of WAYS."""

    def __init__(self, binary: str, home: pathlib.Path) -> None:
        self.source, self.target = self.databases = [Database(home / name) for name in ("source", "target")]
        self.cluster = Cluster(binary, home, settings=settings(source=self.source.address, target=self.target.address)).up()
        self.api = StepFunctions(self.cluster)
        self.aws("create-activity", "--name", "book")
        self.workers = {node: Process(home / f"worker-{node.number}.log") for node in self.cluster}
        for node in self.cluster:
            self.restart_worker(node)
        self.machines = {way: self.create(way) for way in WAYS}
        self.names, self.moved = itertools.count(), 0

    def aws(self, *words: str) -> Any:
        variables = {"AWS_ACCESS_KEY_ID": "any", "AWS_SECRET_ACCESS_KEY": "any", "AWS_DEFAULT_REGION": "us-east-1"}
        return json.loads(run(sys.executable, "-m", "awscli", "--endpoint-url", self.cluster[0].url, "stepfunctions", *words, environment=variables))

    def create(self, way: str) -> str:
        created = self.aws("create-state-machine", "--name", way, "--role-arn", ROLE, "--definition", json.dumps(WAYS[way]))
        assert created["stateMachineArn"] == f"{ARN}:stateMachine:{way}"
        return created["stateMachineArn"]

    def restart_worker(self, node: Node) -> None:
        command = [sys.executable, "-m", "workflows.bookkeeper", node.address, self.source.address, self.target.address]
        self.workers[node].kill()
        self.workers[node].spawn(*command, environment={"PYTHONPATH": str(ROOT / "tests")})

    def faults(self) -> list[Callable[[], object]]:
        nodes = [node.restart for node in self.cluster]
        databases = [lambda database=database: (database.kill(), database.start()) for database in self.databases]
        workers = [lambda node=node: self.restart_worker(node) for node in self.cluster]
        return nodes + databases + workers

    def transfer(self, machine: str) -> tuple[str, bool]:
        """Starts a transfer. Every fifth one is to an account that does not exist."""
        number = next(self.names)
        to = 0 if number % 5 == 4 else 1 + number * 7 % ACCOUNTS
        return self.api.begin(machine, str(number), {"from": 1 + number % ACCOUNTS, "to": to}), to > 0

    def settle(self, transfers: list[tuple[str, bool]]) -> list[float]:
        """Waits for the transfers, checks both totals, and returns how long each successful one took."""
        ends = [self.api.ended(execution) for execution, _ in transfers]
        wrong = [end for end, (_, moves) in zip(ends, transfers) if end["status"] != ("SUCCEEDED" if moves else "FAILED")]
        assert not wrong, wrong[:3]
        self.moved += sum(moves for _, moves in transfers)
        until("no branch is in doubt", lambda: not any(it.prepared() for it in self.databases))
        assert [self.source.change(), self.target.change()] == [-self.moved, self.moved]
        return [end["stopDate"] - end["startDate"] for end in ends if end["status"] == "SUCCEEDED"]


@pytest.fixture(scope="module")
def bank(binary, module_folder):
    return Bank(binary, module_folder)


@pytest.mark.parametrize("way", WAYS)
def test_single_transfers_arrive(bank, way):
    times = [took for _ in range(20) for took in bank.settle([bank.transfer(bank.machines[way])])]
    print(f"\n{way}: a transfer takes {statistics.median(times) * 1000:.0f} ms at the median")


@pytest.mark.parametrize(("way", "in_transit"), [("commit", 0), ("compensation", 1)])
def test_while_the_target_is_down_only_compensated_steps_take_money_from_the_source_and_then_it_arrives(bank, way, in_transit):
    bank.target.kill()
    execution = bank.api.begin(bank.machines[way], "while-down", {"from": 1, "to": 1})
    until("an attempt has failed", lambda: any(it["type"].endswith("Failed") for it in bank.api.history(execution)))
    assert bank.source.change() == -bank.moved - in_transit
    bank.target.start()
    bank.settle([(execution, True)])


@pytest.mark.parametrize(
    ("way", "kills"),
    [
        ("commit", 8),  # which kill every process once
        ("compensation", 8),
        pytest.param("commit", 1000, marks=pytest.mark.long),
        pytest.param("compensation", 80, marks=pytest.mark.long),
    ],
)
def test_after_kills_the_totals_are_right_and_no_branch_is_in_doubt(bank, chance, way, kills):
    machine, transfers, stops = bank.machines[way], [], threading.Event()

    def keep_transferring() -> None:
        while not stops.wait(0.02):
            transfers.append(bank.transfer(machine))
            if len(transfers) > 30:
                bank.api.ended(transfers[-30][0])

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
    print(f"\n{way}: {len(transfers)} transfers and {kills} kills")
