"""PostgreSQL servers with accounts, pgbouncer and certificates for them, and two definitions that move money between two servers."""

from __future__ import annotations

import os
import pathlib
import shutil
import socket
import subprocess
from contextlib import closing
from typing import Any

import psycopg2
from nodes import ARN, sequence, task, until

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
        folder.parent.chmod(0o711)
        shutil.chown(folder, OWNER)


def address_of(port: int, tls: Certificates | None) -> str:
    address = f"host=127.0.0.1 port={port} user=postgres dbname=postgres"
    return f"{address} sslmode=verify-full sslrootcert={tls.ca}" if tls else address


class Certificates:
    """A CA of its own in a new folder, and a certificate for servers on 127.0.0.1."""

    def __init__(self, folder: pathlib.Path) -> None:
        make_folder(folder)
        self.folder = folder
        self.ca = folder / "ca.crt"
        self.request("ca")
        self.certificate, self.key = self.issue("server", "-addext", "subjectAltName=IP:127.0.0.1")

    def issue(self, name: str, *flags: str) -> tuple[pathlib.Path, pathlib.Path]:
        """The files of a certificate with this common name, and of its key."""
        self.request(name, "-CA", "ca.crt", "-CAkey", "ca.key", "-addext", "basicConstraints=CA:FALSE", *flags)
        return self.folder / f"{name}.crt", self.folder / f"{name}.key"

    def request(self, name: str, *flags: str) -> None:
        key = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-keyout", f"{name}.key"]
        command = ["openssl", "req", "-x509", *key, "-subj", f"/CN={name}", "-out", f"{name}.crt", *flags]
        subprocess.run(command, user=OWNER, cwd=self.folder, check=True, capture_output=True)


class Pooler:
    """pgbouncer in front of a server. With `tls`, it demands TLS of its clients and uses TLS towards the server."""

    def __init__(
        self, folder: pathlib.Path, port: int, database: Database, mode: str = "transaction", tls: Certificates | None = None, size: int = 20
    ) -> None:
        make_folder(folder)
        self.folder = folder
        self.port = port
        self.address = address_of(port, tls)
        lines = ["[databases]", f"postgres = host=127.0.0.1 port={database.port}", "[pgbouncer]", "listen_addr = 127.0.0.1"]
        lines += [f"listen_port = {port}", "unix_socket_dir =", "auth_type = trust", "auth_file = users", "logfile = log"]
        lines += [f"pool_mode = {mode}", f"default_pool_size = {size}", "server_login_retry = 1"]
        if tls:
            lines += ["client_tls_sslmode = require", f"client_tls_cert_file = {tls.certificate}", f"client_tls_key_file = {tls.key}"]
            lines += ["server_tls_sslmode = require"]
        (folder / "users").write_text('"postgres" ""\n')
        (folder / "pgbouncer.ini").write_text("\n".join(lines) + "\n")
        self.start()

    def start(self) -> None:
        self.process = subprocess.Popen([PGBOUNCER, "--quiet", "pgbouncer.ini"], user=OWNER, cwd=self.folder)
        until("pgbouncer listens", self.listens)

    def listens(self) -> bool:
        assert self.process.poll() is None, f"pgbouncer has ended: see {self.folder}/log"
        with socket.socket() as probe:
            return probe.connect_ex(("127.0.0.1", self.port)) == 0

    def crash(self) -> None:
        self.process.kill()
        self.process.wait()


class Database:
    """A server of its own on loopback. As root it runs as the user `postgres`."""

    def __init__(self, folder: pathlib.Path, port: int, tls: Certificates | None = None) -> None:
        self.folder = folder
        self.port = port
        self.address = address_of(port, tls)
        self.user = OWNER
        make_folder(folder)
        self.run("initdb", "--auth=trust", "--username=postgres", "--no-sync")
        settings = f"port = {port}\nlisten_addresses = '127.0.0.1'\nunix_socket_directories = ''\nmax_prepared_transactions = 200\n"
        with (folder / "postgresql.conf").open("a") as file:
            file.write(f"{settings}max_connections = 200\n")
            if tls:
                file.write(f"ssl = on\nssl_cert_file = '{tls.certificate}'\nssl_key_file = '{tls.key}'\nssl_ca_file = '{tls.ca}'\n")
        self.start()
        self.ask(f"CREATE TABLE account AS SELECT id, {BALANCE} AS balance FROM generate_series(1, {ACCOUNTS}) id")
        self.ask("ALTER TABLE account ADD PRIMARY KEY (id); CREATE TABLE applied (id text PRIMARY KEY)")

    def run(self, program: str, *flags: str, check: bool = True) -> None:
        command = [PROGRAMS / program, "-D", self.folder, *flags]
        subprocess.run(command, user=self.user, cwd="/", check=check, stdout=subprocess.DEVNULL, stderr=subprocess.DEVNULL, timeout=120)

    def start(self) -> None:
        self.run("pg_ctl", "start", "--log", str(self.folder / "log"))

    def crash(self) -> None:
        self.run("pg_ctl", "stop", "--mode=immediate", check=False)

    def ask(self, sql: str) -> Any:
        """The first column of the first row, if there is one."""
        with closing(psycopg2.connect(self.address)) as connection, connection, connection.cursor() as cursor:
            cursor.execute(sql)
            return cursor.fetchone()[0] if cursor.description else None


def settings(source: Database, target: Database) -> str:
    return f'[workflows.databases]\nsource = "{source.address}"\ntarget = "{target.address}"\n'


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
