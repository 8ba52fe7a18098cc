"""What the statements of `quorate:commit` take and return, how they fail, and how they behave behind pgbouncer."""

from __future__ import annotations

import json
from typing import Any

import pytest
from rig import Cluster, until

from .databases import Database, Pooler, settings
from .sql import Sql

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
ARRAYS = [(kind, text) for kind, text in VALUES if kind.endswith("[]")]


@pytest.fixture(scope="module")
def database(module_folder):
    """Its defaults for the output of values are unusual."""
    database = Database(module_folder / "postgres")
    database.ask("CREATE SEQUENCE numbers; ALTER DATABASE postgres SET extra_float_digits = 0")
    database.ask("ALTER DATABASE postgres SET bytea_output = escape; ALTER DATABASE postgres SET datestyle = German")
    database.ask("CREATE TYPE mood AS ENUM ('good'); CREATE DOMAIN amount AS numeric")
    return database


@pytest.fixture(scope="module")
def sql(binary, module_folder, database):
    """The node reaches the database as `direct`, and through pgbouncer as `transaction` and `session`."""
    pooled = {mode: Pooler(module_folder / mode, database, mode, size=4).address for mode in ("transaction", "session")}
    databases = settings(direct=f"{database.address} application_name=direct", misnamed=f"{pooled['session']} dbname=missing", **pooled)
    return Sql(Cluster(binary, module_folder, 1, settings=databases).up())


def select(sql: Sql, values: list[tuple[str, str | None]]) -> list[dict[str, Any]]:
    """Each value as the node returns it, and as the server's to_json does."""
    selects = [{"Sql": f"SELECT $1::{kind} AS value, to_json($1::{kind}) AS expected", "Parameters": [text]} for kind, text in values]
    return [found[0] for found in sql.run("transaction", *selects)["Records"]]


def test_values_look_as_to_json_shows_them_with_all_their_digits(sql):
    records = select(sql, VALUES)
    assert [repr(record["value"]) for record in records] == [repr(record["expected"]) for record in records]
    assert str(records[0]["value"]) == VALUES[0][1]


def test_values_that_an_execution_cannot_carry_are_strings(sql):
    deep = "[" * 99 + "]" * 99
    assert sql.run("direct", f"SELECT 1e400 AS a, '{deep}'::json AS b")["Records"] == [[{"a": str(10**400), "b": deep}]]


def test_a_list_is_an_array_where_the_statement_needs_one_and_json_elsewhere(sql):
    values = json.loads(json.dumps([record["value"] for record in select(sql, ARRAYS)], default=str))
    pairs = [(kind, text, value) for (kind, text), value in zip(ARRAYS, values, strict=True)]
    pairs += [("jsonb", "[1, 2]", [1, 2]), ("text", "[1,2]", [1, 2])]
    same = [{"Sql": f"SELECT WHERE $1::{kind}::text = $2::{kind}::text", "Parameters": [text, value]} for kind, text, value in pairs]
    counts = sql.run("transaction", *same)["Rows"]
    assert counts == [1] * len(pairs), (counts, pairs)


def test_rows_are_returned_whole_or_not_at_all_and_return_rows_aborts_if_they_do_not_fit(sql, database):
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


def test_a_branch_has_its_own_isolation_level(sql):
    level = "SELECT current_setting('transaction_isolation') AS level"
    assert sql.run("direct", level, IsolationLevel="SERIALIZABLE")["Records"] == [[{"level": "serializable"}]]
    assert sql.run("direct", level)["Records"] == [[{"level": "read committed"}]]


def test_mistakes_are_rejected_or_invalid_and_a_lost_connection_is_unavailable_also_behind_pgbouncer(sql):
    mistakes = [{"Sql": "SELECT $1::int, $2::int", "Parameters": [1]}, {"Sql": "SELECT 1", "Parameters": [[1]]}]
    mistakes += ["CREATE INDEX CONCURRENTLY ON account (id)", "CREATE DATABASE other", "SELECT pg_read_file('missing')"]
    for name in ("direct", "transaction"):
        ended = [sql.result(execution) for execution in [sql.begin(name, mistake) for mistake in mistakes]]
        assert all(it["error"] == "Rejected" for it in ended), ended
        assert sql.run(name, "SELECT pg_terminate_backend(pg_backend_pid())")["error"] == "Unavailable"
    assert sql.run("misnamed", "SELECT 1")["error"] == "Invalid"


@pytest.mark.parametrize("name", ["direct", "transaction", "session"])
def test_a_branch_leaves_nothing_in_its_session_whether_it_commits_fails_or_cannot_prepare(sql, database, name):
    for last in ("SELECT 1", "SELECT 1 / 0", "CREATE TEMP TABLE fails_to_prepare ()"):
        sql.run(name, "SELECT pg_advisory_lock(1), nextval('numbers')", last)
        assert database.ask("SELECT count(*) FROM pg_locks WHERE locktype = 'advisory'") == 0, last
    assert sql.run(name, "SELECT lastval()")["error"] == "Rejected"


@pytest.mark.parametrize(("mode", "account"), [("transaction", 10), ("session", 11)])
def test_30_updates_of_one_row_commit_through_4_connections_of_pgbouncer(sql, mode, account):
    update = f"UPDATE account SET balance = balance + 1 WHERE id = {account}"
    executions = [sql.begin(mode, update, "SELECT pg_sleep(0.03)") for _ in range(30)]
    ended = [sql.result(execution) for execution in executions]
    assert all("Rows" in it for it in ended), ended


def test_idle_connections_are_closed(sql, database):
    for execution in [sql.begin("direct", "SELECT pg_sleep(0.5)") for _ in range(6)]:
        sql.result(execution)
    count = "SELECT count(*) FROM pg_stat_activity WHERE application_name = 'direct'"
    assert database.ask(count) > 2
    until("only the connection of recovery is left", lambda: database.ask(count) == 1)
