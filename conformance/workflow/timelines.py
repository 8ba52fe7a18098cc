#!/usr/bin/env python3
"""An old primary that runs again after its standby was promoted, and is the first host of the connection string."""

from __future__ import annotations

import json
import signal
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from typing import Any

from databases import BALANCE, MOVE, Database, address_of
from nodes import Nodes, main, sequence, task, until
from standby import Standby, configure


def credited(database: Database) -> int:
    return database.ask("SELECT balance FROM account WHERE id = 1") - BALANCE


def story(nodes: Nodes) -> Iterator[str]:
    with ExitStack() as stack:
        old = Database(nodes.home / "old", nodes.base + 2)
        stack.callback(old.crash)
        configure(old, "fsync", "off")  # or each start takes seconds. Only processes crash here
        new = Standby(nodes.home / "new", nodes.base + 3, old, None)
        stack.callback(new.crash)
        old.ask("CREATE ROLE teller LOGIN; GRANT ALL ON account TO teller")  # who may not read the history of timelines
        both = f"host=127.0.0.1,127.0.0.1 port={old.port},{new.port} user=teller dbname=postgres"
        nodes.settings = f'[workflows.databases]\nbank = "{both}"\n'
        nodes.up()
        branch = {"Database": "bank", "Statements": [{"Sql": MOVE, "Parameters": [1, 1]}]}
        machine = nodes.create("credit", sequence(task("quorate:commit", Parameters={"Branches": [branch]})))

        def credit(name: str) -> dict[str, Any]:
            return nodes.ended(nodes.begin(machine, name))

        def restart_node() -> None:
            nodes.signal(0, signal.SIGTERM)  # so that nobody waits for its leases
            until("the node has stopped", lambda: nodes.pid(0) is None)
            nodes.kill(0)
            nodes.start(0)
            nodes.wait(0)

        credit("before")
        until("the standby has the credit", lambda: credited(new) == 1)
        old.crash()
        new.run("pg_ctl", "promote")
        credit("promoted")
        old.start()
        until("the log names the old primary", lambda: f"{old.port}: it is an old primary" in nodes.log(0).read_text())
        restart_node()
        credit("both")
        assert (credited(old), credited(new)) == (1, 3)
        yield "branches go to the promoted standby, although the old primary runs again"

        new.crash()
        restart_node()
        ended = credit("alone")
        assert ended.get("error") == "Quorate.Commit.Unavailable", ended
        assert f"{new.port} was promoted" in ended["cause"] and credited(old) == 1, ended
        yield "a node that has never seen the promoted server refuses the old primary"

        new.start()
        restart_node()
        credit("again")
        assert (credited(old), credited(new)) == (1, 4)
        listed = json.loads(nodes.quorate("commit", "list", "--output", "json").stdout)["branches"]
        assert listed == [], listed
        yield "after a restart of the promoted server, the cluster still knows that it has the earlier commit"

        nodes.settings = f'[workflows.databases]\nbank = "{address_of(old.port, None)} timeline_reset=1"\n'
        restart_node()
        credit("wanted")
        assert (credited(old), credited(new)) == (2, 4)
        yield "`timeline_reset` leads back to the old primary"


if __name__ == "__main__":
    main("timelines", sys.argv[1], 1, int(sys.argv[2]) if sys.argv[2:] else 2750, [story])
