"""What the statements of `quorate:commit` take and return, how they fail, and how they behave behind pgbouncer."""

from __future__ import annotations

import json
import os
import sys
from collections.abc import Iterator
from contextlib import ExitStack
from decimal import Decimal
from typing import Any

from databases import Database, Pooler
from nodes import Nodes, main, sequence, task, until

BASE = int(os.environ.get("PORT", "2733"))
COMMIT = sequence(task("quorate:commit", Parameters={"Branches.$": "$.branches"}))
VALUES = [
    ("numeric", "1.123456789012345678901234567890"),
    ("numeric", "NaN"),
    ("bigint", "9007199254740993"),
    ("float8", "0.30000000000000004"),
    ("boolean", "false"),
    ("jsonb", '{"a": [1.10000000000000000001, null]}'),
    ("bytea", "\\x00ff"),
    ("timestamp", "2024-01-02 03:04:05.678"),
    ("timestamptz", "2024-01-02 03:04:05+01"),
    ("timestamptz", "infinity"),
    ("date", "2024-01-02"),
    ("interval", "1 day 2 hours"),
    ("uuid", "00000000-0000-0000-0000-000000000001"),
    ("text", "ü \"'\\"),
    ("text[]", '{"a,b","NULL",NULL,"","\\"\\\\{"}'),
    ("bigint[]", "{{1,2},{9007199254740993,NULL}}"),
    ("int[]", "{}"),
    ("jsonb[]", '{"[1]","\\"a\\"","{}"}'),
    ("box[]", "{(1,1),(0,0);(2,2),(0,0)}"),
    ("mood[]", "{good}"),
    ("amount[]", "{1.25}"),
    ("int", None),
]


class Sql:
    """Runs transactions of one branch. With `databases`, it starts the nodes first."""

    def __init__(self, nodes: Nodes, databases: dict[str, str] | None = None) -> None:
        if databases:
            nodes.settings = "[workflows.databases]\n" + "".join(f"{name} = {json.dumps(string)}\n" for name, string in databases.items())
            nodes.up()
        self.nodes = nodes
        self.machine = nodes.create("sql", COMMIT)
        self.count = 0

    def begin(self, database: str, *statements: str | dict[str, Any], **fields: Any) -> str:
        self.count += 1
        listed = [{"Sql": it} if isinstance(it, str) else it for it in statements]
        return self.nodes.begin(self.machine, f"e{self.count}", {"branches": [{"Database": database, "Statements": listed, **fields}]})

    def result(self, execution: str) -> dict[str, Any]:
        """The result of the branch, or the last word of the error with its cause."""
        ended = self.nodes.ended(execution)
        if ended["status"] != "SUCCEEDED":
            return {"error": ended["error"].rpartition(".")[2], "cause": ended["cause"]}
        return json.loads(ended["output"], parse_float=Decimal)["Branches"][0]

    def run(self, database: str, *statements: str | dict[str, Any], **fields: Any) -> dict[str, Any]:
        return self.result(self.begin(database, *statements, **fields))


def rows(sql: Sql, database: Database) -> Iterator[str]:
    database.ask("CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN amount AS numeric")
    selects = [{"Sql": f"SELECT $1::{kind} AS value, to_json($1::{kind}) AS expected", "Parameters": [text]} for kind, text in VALUES]
    records = [found[0] for found in sql.run("transaction", *selects)["Records"]]
    assert all(repr(record["value"]) == repr(record["expected"]) for record in records), records
    assert str(records[0]["value"]) == VALUES[0][1], records[0]
    yield f"{len(VALUES)} values look as to_json shows them, with all their digits"

    deep = "[" * 99 + "]" * 99
    assert sql.run("direct", f"SELECT 1e400 AS a, '{deep}'::json AS b")["Records"] == [[{"a": str(10**400), "b": deep}]]
    yield "values that an execution cannot carry are strings"

    values = json.loads(json.dumps([record["value"] for record in records], default=str))
    pairs = [(kind, text, value) for (kind, text), value in zip(VALUES, values, strict=True) if kind.endswith("[]")]
    pairs += [("jsonb", "[1, 2]", [1, 2]), ("text", "[1,2]", [1, 2])]
    same = [{"Sql": f"SELECT WHERE $1::{kind}::text = $2::{kind}::text", "Parameters": [text, value]} for kind, text, value in pairs]
    counts = sql.run("transaction", *same)["Rows"]
    assert counts == [1] * len(pairs), (counts, pairs)
    yield "a list is an array where the statement needs one, and JSON elsewhere"

    update = {"Sql": "-- why\n/* a /* b */ */ UPDATE account SET id = id WHERE id = ANY($1)", "Parameters": [[1, 2]]}
    assert sql.run("direct", update) == {"Rows": [2]}
    returning = "UPDATE account SET id = id WHERE id = 3 RETURNING id, id + 1 AS id"
    assert sql.run("direct", update, returning) == {"Rows": [2, 1], "Records": [None, [{"id": 3, "id_2": 4}]]}
    large = "SELECT repeat('x', 100000)"
    assert sql.run("direct", large, large)["Records"][1] is None
    assert sql.run("direct", "SELECT repeat('x', 200000)") == {"Rows": [1], "Records": [None]}
    assert sql.run("direct", {"Sql": large, "ReturnRows": False}) == {"Rows": [1]}
    assert sql.run("direct", "DELETE FROM account", large, {"Sql": large, "ReturnRows": True})["error"] == "Rejected"
    assert database.ask("SELECT count(*) FROM account")
    yield "rows are returned whole or not at all, and ReturnRows aborts the transaction if they do not fit"

    level = "SELECT current_setting('transaction_isolation') AS level"
    assert sql.run("direct", level, IsolationLevel="SERIALIZABLE")["Records"] == [[{"level": "serializable"}]]
    assert sql.run("direct", level)["Records"] == [[{"level": "read committed"}]]
    yield "a branch has its own isolation level"


def errors(sql: Sql) -> Iterator[str]:
    mistakes = [{"Sql": "SELECT $1::int, $2::int", "Parameters": [1]}, {"Sql": "SELECT 1", "Parameters": [[1]]}]
    mistakes += ["CREATE INDEX CONCURRENTLY ON account (id)", "CREATE DATABASE other", "SELECT pg_read_file('missing')"]
    for name in ("direct", "transaction"):
        ended = [sql.result(execution) for execution in [sql.begin(name, mistake) for mistake in mistakes]]
        assert all(it["error"] == "Rejected" for it in ended), ended
        assert sql.run(name, "SELECT pg_terminate_backend(pg_backend_pid())")["error"] == "Unavailable"
    assert sql.run("misnamed", "SELECT 1")["error"] == "Invalid"
    yield "mistakes are Rejected or Invalid, and a lost connection is Unavailable, also behind pgbouncer"


def pooling(sql: Sql, database: Database) -> Iterator[str]:
    for name in ("direct", "transaction", "session"):
        for last in ("SELECT 1", "SELECT 1 / 0", "CREATE TEMP TABLE fails_to_prepare ()"):
            sql.run(name, "SELECT pg_advisory_lock(1), nextval('numbers')", last)
            assert database.ask("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == 0, (name, last)
        assert sql.run(name, "SELECT lastval()")["error"] == "Rejected"
    yield "a branch leaves nothing in its session, whether it commits, fails, or cannot prepare"

    for account, name in enumerate(("transaction", "session"), 10):
        update = f"UPDATE account SET balance = balance + 1 WHERE id = {account}"
        executions = [sql.begin(name, update, "SELECT pg_sleep(0.03)") for _ in range(30)]
        ended = [sql.result(execution) for execution in executions]
        assert all("Rows" in it for it in ended), ended
        yield f"30 updates of one row commit through 4 connections of pgbouncer in {name} mode"

    for execution in [sql.begin("direct", "SELECT pg_sleep(0.5)") for _ in range(6)]:
        sql.result(execution)
    count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'direct'"
    assert database.ask(count) > 2
    until("only the connection of recovery is left", lambda: database.ask(count) == 1)
    yield "idle connections are closed"


def story(nodes: Nodes) -> Iterator[str]:
    with ExitStack() as stack:
        database = Database(nodes.home / "postgres", BASE + 2)
        stack.callback(database.crash)
        database.ask("CREATE SEQUENCE numbers; ALTER DATABASE postgres SET extra_float_digits = 0")
        database.ask("ALTER DATABASE postgres SET bytea_output = escape; ALTER DATABASE postgres SET datestyle = German")
        strings = {"direct": f"{database.address} application_name=direct"}
        for port, mode in enumerate(("transaction", "session"), BASE + 3):
            pooler = Pooler(nodes.home / mode, port, database, mode, size=4)
            stack.callback(pooler.crash)
            strings[mode] = pooler.address
        sql = Sql(nodes, {**strings, "misnamed": f"{strings['session']} dbname=missing"})
        yield from rows(sql, database)
        yield from errors(sql)
        yield from pooling(sql, database)


if __name__ == "__main__":
    main("statements", sys.argv[1], 1, BASE, [story])
