#!/usr/bin/env python3
"""Commits that wait or need a person: a broken connection, a branch that is ended by hand, a restore, and a recovery from one node."""

from __future__ import annotations

import json
import shutil
import socket
import sys
import threading
import urllib.request
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing, suppress
from typing import Any

import psycopg2
from databases import ACCOUNTS, BALANCE, Database, address_of, by_commit
from nodes import ARN, Nodes, main, sequence, until
from standby import configure

ACCOUNT = {"from": 1, "to": 1}


class Relay:
    """The way to a server. A connection that sends `cut` is closed instead. `before` is a text, and what to do once before it passes."""

    def __init__(self, port: int, database: Database) -> None:
        self.cut: bytes | None = None
        self.before: tuple[bytes, Callable[[], None]] | None = None
        self.has_cut = threading.Event()
        self.database = database
        self.listener = socket.create_server(("127.0.0.1", port))
        threading.Thread(target=self.accept, daemon=True).start()

    def cut_at(self, text: bytes | None) -> None:
        self.cut = text
        self.has_cut.clear()

    def accept(self) -> None:
        with suppress(OSError):
            while True:
                near = self.listener.accept()[0]
                far = socket.create_connection(("127.0.0.1", self.database.port))
                for ends in ((near, far), (far, near)):
                    threading.Thread(target=self.copy, args=ends, daemon=True).start()

    def copy(self, source: socket.socket, sink: socket.socket) -> None:
        with suppress(OSError):
            while data := source.recv(65536):
                if (before := self.before) and before[0] in data:
                    self.before = None
                    before[1]()
                if self.cut and self.cut in data:
                    self.on_cut()
                    break
                sink.sendall(data)
        for end in (source, sink):
            with suppress(OSError):
                end.shutdown(socket.SHUT_RDWR)

    def on_cut(self) -> None:
        self.has_cut.set()


class Bank:
    """One node and two databases. The target's first host is another server, which takes no writes; the second is reached by a relay."""

    def __init__(self, nodes: Nodes, stack: ExitStack) -> None:
        self.nodes = nodes
        servers = []
        for at, name in enumerate(("source", "target", "other")):
            servers.append(Database(nodes.home / name, nodes.base + 2 + at))
            stack.callback(servers[-1].crash)
        self.source, self.target, other = servers
        configure(other, "default_transaction_read_only", "on")
        until("the other server takes no writes", lambda: other.ask("SHOW transaction_read_only") == "on")
        self.relay = Relay(nodes.base + 5, self.target)
        target = f"{address_of(other.port, None)} host=127.0.0.1,127.0.0.1 port={other.port},{nodes.base + 5}"
        nodes.settings = f'[workflows.databases]\nsource = "{self.source.address}"\ntarget = "{target}"\n'
        nodes.up()

    def changes(self) -> list[int]:
        return [it.ask("SELECT sum(balance) FROM account") - ACCOUNTS * BALANCE for it in (self.source, self.target)]

    def half_commit(self, changes: list[int]) -> str:
        """Waits until the source has committed and the target could not. Returns the name of the target's branch."""
        until("the commit is cut off", self.relay.has_cut.is_set)
        until("the source has committed", lambda: self.changes() == changes)
        return self.target.ask("SELECT gid FROM pg_prepared_xacts")

    def command(self, *words: str) -> Any:
        done = self.nodes.quorate(*words, "--output", "json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def refuses(self, text: str, *words: str) -> None:
        done = self.nodes.quorate(*words)
        assert done.returncode != 0 and text in done.stderr, done

    def listed(self) -> list[dict[str, Any]]:
        return self.command("commit", "list")["branches"]

    def until_metric_is(self, count: int) -> None:
        def page() -> str:
            with urllib.request.urlopen(f"http://{self.nodes.endpoint(0)}/metrics") as answer:
                return answer.read().decode()

        until(f"the metric is {count}", lambda: f"\nquorate_commit_branches_in_doubt {count}\n" in page())

    def begin_again(self, *words: str) -> None:
        """Starts the node as a new cluster, which this command makes."""
        config = self.nodes.data(0) / "quorate.toml"
        self.command(*words, "--config", str(config if config.exists() else self.nodes.home / "node-0.toml"))
        self.relay.cut_at(None)
        self.nodes.start(0)
        self.nodes.wait(0)


def before_any_workflow(bank: Bank) -> Iterator[str]:
    gid = "quorate/0123456789abcdef/run/0/execution/operation/0"
    by_hand(bank.source, f"BEGIN; UPDATE account SET balance = 0; PREPARE TRANSACTION '{gid}'")
    [branch] = until("the branch is listed", bank.listed)
    assert (branch["state"], branch["gid"]) == ("undecided", gid), branch
    bank.command("commit", "resolve", branch["id"], "--abort")
    until("the branch leaves the list", lambda: not bank.listed())
    assert (bank.source.ask("SELECT count(*) FROM pg_prepared_xacts"), bank.changes()) == (0, [0, 0])
    yield "a cluster without workflows lists the branch of a lost one"


def broken_connections(bank: Bank) -> Iterator[str]:
    nodes, machine = bank.nodes, bank.nodes.create("move", by_commit())
    bank.relay.cut_at(b"COMMIT PREPARED")
    execution = nodes.begin(machine, "cut", ACCOUNT)
    bank.half_commit([-1, 0])
    for _ in range(5):
        bank.relay.cut_at(b"COMMIT PREPARED")
        until("the node tries again", bank.relay.has_cut.is_set)
    assert nodes.call("DescribeExecution", executionArn=execution)["status"] == "RUNNING"
    bank.relay.cut_at(None)
    assert nodes.ended(execution)["status"] == "SUCCEEDED"
    assert bank.changes() == [-1, 1]
    yield "a task waits until the server that prepared its branch has committed it, whatever another host says"

    bank.relay.cut_at(b"COMMIT PREPARED")
    execution = nodes.begin(machine, "by-hand", ACCOUNT)
    gid = bank.half_commit([-2, 1])
    by_hand(bank.target, f"ROLLBACK PREPARED '{gid}'")
    assert nodes.ended(execution)["error"] == "Quorate.Commit.Mixed"
    [branch] = bank.listed()
    assert (branch["state"], branch["gid"], branch["execution"]) == ("mixed", gid, execution), branch
    assert f"127.0.0.1:{nodes.base + 5}" in nodes.quorate("commit", "show", branch["id"]).stdout
    assert gid in nodes.log(0).read_text()
    bank.until_metric_is(1)
    bank.refuses("the decision is to commit", "commit", "resolve", branch["id"], "--abort")
    bank.target.ask("UPDATE account SET balance = balance + 1 WHERE id = 1")
    bank.command("commit", "resolve", branch["id"], "--repaired")
    assert bank.listed() == []
    bank.until_metric_is(0)
    yield "a branch that is rolled back by hand fails its task, and is listed until a person has repaired it"


def restore(bank: Bank) -> Iterator[str]:
    nodes = bank.nodes
    approve = {"Type": "Task", "Resource": f"{ARN}:activity:approve", "ResultPath": None}
    move = {name: value for name, value in by_commit()["States"]["S0"].items() if name != "End"}
    execution = nodes.begin(nodes.create("approved", sequence(approve, move), "approve"), "saved", ACCOUNT)
    token = nodes.call("GetActivityTask", activityArn=approve["Resource"])["taskToken"]
    bank.command("snapshot", "save", str(nodes.home / "saved.db"))
    bank.relay.cut_at(b"COMMIT PREPARED")
    nodes.call("SendTaskSuccess", taskToken=token, output="{}")
    gid = bank.half_commit([-3, 2])
    nodes.kill(0)
    shutil.rmtree(nodes.data(0))
    bank.begin_again("snapshot", "restore", str(nodes.home / "saved.db"))

    nodes.call("SendTaskSuccess", taskToken=token, output="{}")
    assert nodes.ended(execution)["error"] == "Quorate.Commit.InDoubt"
    [branch] = until("the branch is listed", bank.listed)
    assert (branch["state"], branch["gid"], bank.changes()) == ("undecided", gid, [-3, 2]), branch
    assert "decision" not in bank.command("commit", "show", branch["id"])
    bank.refuses("still prepared", "commit", "resolve", branch["id"], "--repaired")
    bank.command("commit", "resolve", branch["id"], "--commit")
    until("the branch leaves the list", lambda: not bank.listed())
    nodes.call("RedriveExecution", executionArn=execution)
    assert nodes.ended(execution)["status"] == "SUCCEEDED"
    assert bank.changes() == [-3, 3]
    yield "after a restore a person decides a prepared branch, and its execution does not repeat the transfer"


def late_executions(bank: Bank) -> Iterator[str]:
    """The snapshot has one transaction that is preparing, and two executions that come to theirs only after a person has decided."""
    nodes = bank.nodes
    approve = {"Type": "Task", "Resource": f"{ARN}:activity:approve", "ResultPath": None}
    executions, tokens = {}, {}
    for name, account in (("late", 2), ("keyed", 3)):
        move = {field: value for field, value in by_commit()["States"]["S0"].items() if field != "End"}
        if name == "keyed":
            move["Parameters"]["Branches"].append({"Keys": {"Then": [{"Put": {"Key": "credit", "Value": "1"}}]}})
        executions[name] = nodes.begin(nodes.create(name, sequence(approve, move)), name, {"from": account, "to": account})
        tokens[name] = nodes.call("GetActivityTask", activityArn=approve["Resource"])["taskToken"]

    def save() -> None:
        bank.command("snapshot", "save", str(nodes.home / "late.db"))

    bank.relay.before = (b"PREPARE TRANSACTION", save)
    credit = by_commit()
    del credit["States"]["S0"]["Parameters"]["Branches"][0]  # a branch that is prepared during a slow snapshot would be aborted
    preparing = nodes.begin(nodes.create("preparing", credit), "preparing", ACCOUNT)
    assert nodes.ended(preparing)["status"] == "SUCCEEDED"
    bank.relay.cut_at(b"COMMIT PREPARED")
    for token in tokens.values():
        nodes.call("SendTaskSuccess", taskToken=token, output="{}")
    bank.half_commit([-5, 4])
    nodes.kill(0)
    shutil.rmtree(nodes.data(0))
    bank.begin_again("snapshot", "restore", str(nodes.home / "late.db"))

    assert nodes.ended(preparing)["error"] == "Quorate.Commit.InDoubt"
    [unknown] = [it["id"] for it in bank.listed() if it["state"] == "unknown"]
    bank.refuses("commit or abort the transaction first", "commit", "resolve", unknown, "--repaired")
    bank.command("commit", "resolve", unknown, "--commit")
    bank.command("commit", "resolve", unknown, "--repaired")
    nodes.call("RedriveExecution", executionArn=preparing)
    assert nodes.ended(preparing)["status"] == "SUCCEEDED"
    yield "a person decides a transaction whose branches have all ended since the snapshot"

    until("both prepared branches are listed", lambda: len(bank.listed()) == 2)
    for branch in bank.listed():
        bank.command("commit", "resolve", branch["id"], "--commit")
    until("the branches leave the list", lambda: not bank.listed())
    for token in tokens.values():
        nodes.call("SendTaskSuccess", taskToken=token, output="{}")
    assert nodes.ended(executions["late"])["status"] == "SUCCEEDED"
    assert nodes.ended(executions["keyed"]).get("error") == "Quorate.Commit.InDoubt"
    assert bank.changes() == [-5, 6]
    yield "an execution does not repeat a transfer that a person has decided before it came to it"

    [branch] = bank.listed()
    assert (branch["state"], branch["execution"]) == ("unknown", executions["keyed"]) and "`Keys`" in branch["reason"], branch
    bank.command("commit", "resolve", branch["id"], "--repaired")
    nodes.call("RedriveExecution", executionArn=executions["keyed"])
    assert nodes.ended(executions["keyed"])["status"] == "SUCCEEDED"
    assert (bank.listed(), bank.changes()) == ([], [-5, 6])
    yield "a task whose keys a restore has lost succeeds only after a person has repaired them"


def recovery(bank: Bank) -> Iterator[str]:
    nodes, definition = bank.nodes, by_commit()
    keys = {"Then": [{"Put": {"Key": "paid", "Value": "yes"}}, {"Put": {"Key": "sent", "Value": "yes"}}]}
    definition["States"]["S0"]["Parameters"]["Branches"][0] = {"Keys": keys}
    machine = nodes.create("keys", definition)

    def kill_node() -> None:
        nodes.kill(0)
        bank.relay.has_cut.set()

    bank.relay.cut_at(b"PREPARE TRANSACTION")
    bank.relay.on_cut = kill_node
    nodes.begin(machine, "recovered", ACCOUNT)
    until("the node dies with prepared keys", bank.relay.has_cut.is_set)
    bank.begin_again("recover", "--new-cluster", "recovered")
    [branch] = until("the keys are listed", lambda: [it for it in bank.listed() if "keyspace" in it])
    assert branch["operations"] == ["put paid yes", "put sent yes"], branch
    bank.refuses("name those that are to be done", "commit", "resolve", branch["id"], "--commit")
    bank.command("commit", "resolve", branch["id"], "--commit", "--operations", "0")
    until("the keys leave the list", lambda: all("keyspace" not in it for it in bank.listed()))
    assert [nodes.quorate("get", key, "--print-value-only").stdout for key in ("paid", "sent")] == ["yes\n", ""]
    yield "after a recovery from one node a person decides prepared keys"


def by_hand(database: Database, sql: str) -> None:
    with closing(psycopg2.connect(database.address)) as connection:
        connection.autocommit = True
        connection.cursor().execute(sql)


def story(nodes: Nodes) -> Iterator[str]:
    with ExitStack() as stack:
        bank = Bank(nodes, stack)
        yield from before_any_workflow(bank)
        yield from broken_connections(bank)
        yield from restore(bank)
        yield from late_executions(bank)
        yield from recovery(bank)


if __name__ == "__main__":
    main("doubts", sys.argv[1], 1, int(sys.argv[2]) if sys.argv[2:] else 2740, [story])
