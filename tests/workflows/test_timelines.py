"""An old primary that runs again after its standby was promoted, and is the first host of the connection string."""

from __future__ import annotations

from pathlib import Path
from typing import Any

import pytest
from rig import Cluster, until

from .databases import MOVE, Database, address_of, listed, settings
from .standby import Standby
from .states import StepFunctions, sequence, task


class Bank:
    """One node, a primary `old`, and its standby `new`."""

    def __init__(self, binary: str, home: Path) -> None:
        self.old = Database(home / "old")
        self.old.set(fsync="off")  # or each start takes seconds. Only processes crash here
        self.new = Standby(home / "new", self.old)
        self.old.ask("CREATE ROLE teller LOGIN; GRANT ALL ON account TO teller")  # who may not read the history of timelines
        both = f"host=127.0.0.1,127.0.0.1 port={self.old.port},{self.new.port} user=teller dbname=postgres"
        self.cluster = Cluster(binary, home, 1, settings=settings(bank=both)).up()
        self.api = StepFunctions(self.cluster)
        branch = {"Database": "bank", "Statements": [{"Sql": MOVE, "Parameters": [1, 1]}]}
        self.machine = self.api.create("credit", sequence(task("quorate:commit", Parameters={"Branches": [branch]})))

    def credit(self, name: str) -> dict[str, Any]:
        return self.api.ended(self.api.begin(self.machine, name))

    def credited(self) -> tuple[int, int]:
        return self.old.change(), self.new.change()

    def restart_node(self) -> None:
        self.cluster[0].stop()  # so that nobody waits for its leases
        self.cluster[0].restart()


@pytest.fixture
def bank(binary, folder):
    """One credit came before the promotion and one after it. Both servers run."""
    bank = Bank(binary, folder)
    bank.credit("before")
    until("the standby has the credit", lambda: bank.new.change() == 1)
    bank.old.kill()
    bank.new.run("pg_ctl", "promote")
    bank.credit("promoted")
    bank.old.start()
    bank.cluster[0].says(f"{bank.old.port}: it is an old primary")
    return bank


def test_branches_go_to_the_promoted_standby_although_the_old_primary_runs_again(bank):
    bank.restart_node()
    bank.credit("both")
    assert bank.credited() == (1, 3)


def test_a_node_that_has_never_seen_the_promoted_server_refuses_the_old_primary_and_waits_for_the_other(bank):
    bank.new.kill()
    bank.restart_node()
    ended = bank.credit("alone")
    assert ended.get("error") == "Quorate.Commit.Unavailable", ended
    assert f"{bank.new.port} was promoted" in ended["cause"] and bank.old.change() == 1

    # After a restart of the promoted server, the cluster still knows that it has the earlier commit.
    bank.new.start()
    bank.restart_node()
    bank.credit("again")
    assert bank.credited() == (1, 3)
    assert listed(bank.cluster) == []


def test_timeline_reset_leads_back_to_the_old_primary(bank):
    bank.cluster.configure(settings(bank=f"{address_of(bank.old.port, None)} timeline_reset=1"))
    bank.restart_node()
    bank.credit("wanted")
    assert bank.credited() == (2, 2)
