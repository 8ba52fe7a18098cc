"""PostgreSQL servers with accounts, pgbouncer and certificates for them, and two definitions that move money between two servers."""

from __future__ import annotations

import json
import os
import pathlib
import shutil
import signal
from contextlib import closing
from typing import Any

import psycopg2
from rig import Authority, Cluster, Process, free_port, is_listening, run

from .states import ARN, sequence, task

PROGRAMS = max(pathlib.Path("/usr/lib/postgresql").glob("*/bin"), default=pathlib.Path())
PGBOUNCER = shutil.which("pgbouncer") or "/usr/sbin/pgbouncer"
OWNER = "postgres" if os.geteuid() == 0 else None
ACCOUNTS, BALANCE = 100, 1_000_000
MOVE = "UPDATE account SET balance = balance + $1 WHERE id = $2"
RETRY = {"IntervalSeconds": 1, "BackoffRate": 1, "MaxAttempts": 1000}


def make_folder(folder: pathlib.Path) -> None:
    """A folder for a server, which refuses to run as root."""
    folder.mkdir()
    if OWNER:
        shutil.chown(folder, OWNER)


def address_of(port: int, tls: Authority | None) -> str:
    address = f"host=127.0.0.1 port={port} user=postgres dbname=postgres"
    return f"{address} sslmode=verify-full sslrootcert={tls.cert()}" if tls else address


def certificates(folder: pathlib.Path) -> Authority:
    """A new CA with the certificate `server`, whose only host is 127.0.0.1."""
    ca = Authority(folder, "ca")
    ca.issue("server", hosts="IP:127.0.0.1")
    if OWNER:
        shutil.chown(ca.key("server"), OWNER)
    return ca


class Pooler(Process):
    """pgbouncer in front of a server. With `tls`, it demands TLS of its clients and uses TLS towards the server."""

    def __init__(self, folder: pathlib.Path, database: Database, mode: str = "transaction", tls: Authority | None = None, size: int = 20) -> None:
        super().__init__(folder.with_suffix(".log"))
        make_folder(folder)
        self.folder = folder
        self.port = free_port()
        self.address = address_of(self.port, tls)
        lines = ["[databases]", f"postgres = host=127.0.0.1 port={database.port}", "[pgbouncer]", "listen_addr = 127.0.0.1"]
        lines += [f"listen_port = {self.port}", "unix_socket_dir =", "auth_type = trust", "auth_file = users"]
        lines += [f"pool_mode = {mode}", f"default_pool_size = {size}", "server_login_retry = 1"]
        if tls:
            lines += ["client_tls_sslmode = require", f"client_tls_cert_file = {tls.cert('server')}", f"client_tls_key_file = {tls.key('server')}"]
            lines += ["server_tls_sslmode = require"]
        (folder / "users").write_text('"postgres" ""\n')
        (folder / "pgbouncer.ini").write_text("\n".join(lines) + "\n")
        self.start()

    def start(self) -> None:
        self.spawn(PGBOUNCER, "pgbouncer.ini", user=OWNER, cwd=self.folder)
        self.wait_until("pgbouncer listens", lambda: is_listening(self.port))


class Database(Process):
    """A server of its own on loopback, with accounts. As root it runs as the user `postgres`."""

    def __init__(self, folder: pathlib.Path, tls: Authority | None = None, port: int | None = None) -> None:
        super().__init__(folder.with_suffix(".log"))
        make_folder(folder)
        self.folder, self.tls = folder, tls
        self.port = port or free_port()
        self.address = address_of(self.port, tls)
        self.create()

    def create(self) -> None:
        """Fills the empty folder, and starts the server."""
        self.run("initdb", "--auth=trust", "--username=postgres", "--no-sync")
        self.set(port=self.port, listen_addresses="127.0.0.1", unix_socket_directories="", lc_messages="C")
        self.set(max_prepared_transactions=200, max_connections=200)
        if self.tls:
            self.set(ssl="on", ssl_cert_file=self.tls.cert("server"), ssl_key_file=self.tls.key("server"), ssl_ca_file=self.tls.cert())
        self.start()
        self.ask(f"CREATE TABLE account AS SELECT id, {BALANCE} AS balance FROM generate_series(1, {ACCOUNTS}) id")
        self.ask("ALTER TABLE account ADD PRIMARY KEY (id); CREATE TABLE applied (id text PRIMARY KEY)")

    def set(self, **settings: object) -> None:
        """Changes settings. A server that runs soon follows those that need no restart."""
        with (self.folder / "postgresql.auto.conf").open("a") as file:
            file.writelines(f"{name} = '{value}'\n" for name, value in settings.items())
        if self.pid:
            self.signal(signal.SIGHUP)

    def run(self, program: str, *flags: str) -> None:
        run(PROGRAMS / program, "-D", self.folder, *flags, user=OWNER, cwd="/")

    def start(self) -> None:
        self.spawn(PROGRAMS / "postgres", "-D", self.folder, user=OWNER, cwd="/")
        self.says("database system is ready to accept")

    def kill(self) -> None:
        """A crash. SIGKILL would miss the server's children, which leave its process group, and would leave its shared memory behind."""
        if self.pid:
            self.signal(signal.SIGQUIT)
            self.exit_status()
        super().kill()

    def ask(self, sql: str) -> Any:
        """The first column of the first row, if there is one."""
        with closing(psycopg2.connect(self.address)) as connection, connection, connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0] if cursor.description else None

    def change(self) -> int:
        """How much money has come into all accounts together."""
        return self.ask("SELECT sum(balance) FROM account") - ACCOUNTS * BALANCE

    def prepared(self) -> int:
        """How many transactions are prepared."""
        return self.ask("SELECT count(*) FROM pg_prepared_xacts")


def settings(**strings: str) -> str:
    """The TOML that gives nodes these connection strings, by name."""
    return "[workflows.databases]\n" + "".join(f"{name} = {json.dumps(string)}\n" for name, string in strings.items())


def listed(cluster: Cluster) -> list[dict[str, Any]]:
    """The branches that need a person."""
    return json.loads(cluster.quorate("commit", "list", "--output", "json"))["branches"]


def book(connection: Any, entry: dict[str, Any]) -> None:
    """The task of the activity `book`. It books each operation id once, and raises LookupError if there is no such account."""
    with connection, connection.cursor() as cursor:
        cursor.execute("INSERT INTO applied VALUES (%s) ON CONFLICT DO NOTHING", [entry["id"]])
        if cursor.rowcount:
            cursor.execute("UPDATE account SET balance = balance + %s WHERE id = %s", [entry["amount"], entry["account"]])
            if not cursor.rowcount:
                raise LookupError


def by_commit() -> dict[str, Any]:
    """The input is {"from": ACCOUNT, "to": ACCOUNT}. One coin moves, unless an account does not exist."""

    def branch(database: str, amount: int, account: str) -> dict[str, Any]:
        return {"Database": database, "Statements": [{"Sql": MOVE, "Parameters.$": f"States.Array({amount}, $.{account})", "ExpectRows": 1}]}

    retry = [{"ErrorEquals": ["Quorate.Commit.Conflict", "Quorate.Commit.Unavailable"], **RETRY}]
    return sequence(task("quorate:commit", Parameters={"Branches": [branch("source", -1, "from"), branch("target", 1, "to")]}, Retry=retry))


def by_compensation() -> dict[str, Any]:
    """The same with two activities. If the second one fails, the first is undone."""

    def step(database: str, amount: int, account: str, **more: Any) -> dict[str, Any]:
        arguments = {"id.$": "$$.Task.OperationId", "database": database, "amount": amount, "account.$": f"$.{account}"}
        retry = [{"ErrorEquals": ["NoAccount"], "MaxAttempts": 0}, {"ErrorEquals": ["States.ALL"], **RETRY}]
        return task("book", Parameters=arguments, ResultPath=None, TimeoutSeconds=3, Retry=retry, **more)

    refund = {"id.$": "States.Format('{} refund', $operation.id)", "database": "source", "amount": 1, "account.$": "$operation.arguments.account"}
    undo = {"Resource": f"{ARN}:activity:book", "Parameters": refund, "TimeoutSeconds": 3, "Retry": [{"ErrorEquals": ["States.ALL"], **RETRY}]}
    return sequence(step("source", -1, "from", Compensate=undo), step("target", 1, "to"))
