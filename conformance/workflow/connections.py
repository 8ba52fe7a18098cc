"""Connection strings and TLS: a node must arrive where libpq arrives, as the same user and with the same encryption, or fail as libpq does."""

from __future__ import annotations

import json
import os
import socket
import ssl
import subprocess
import sys
from collections.abc import Iterator
from contextlib import ExitStack, closing, suppress
from urllib.parse import quote

import psycopg2
from databases import Certificates, Database, Pooler
from nodes import PATIENCE_S, Nodes, main, until
from statements import Sql

BASE = int(os.environ.get("PORT", "2720"))
PASSWORD = "se cr'et:@/"
WHERE = """SELECT concat_ws(' ', current_setting('port'), inet_server_addr(), current_user, current_database(), ssl, client_dn,
    current_setting('application_name'), current_setting('work_mem')) AS place FROM pg_stat_ssl WHERE pid = pg_backend_pid()"""
RULES = """local all all trust
host all postgres all trust
hostssl all encrypted all trust
hostnossl all plain all trust
host all scram all scram-sha-256
host all hashed all md5
host all clear all password
hostssl all certified all cert
"""


def server(stack: ExitStack, nodes: Nodes, port: int, tls: Certificates | None) -> Database:
    database = Database(nodes.home / f"postgres-{port}", port, tls)
    stack.callback(database.crash)
    password = PASSWORD.replace("'", "''")
    for user in ("encrypted", "plain", "certified", "scram", "clear", "hashed"):
        method = "md5" if user == "hashed" else "scram-sha-256"
        database.ask(f"SET password_encryption = '{method}'; CREATE ROLE {user} LOGIN PASSWORD '{password}'")
    (database.folder / "pg_hba.conf").write_text(RULES if tls else "local all all trust\nhost all all all trust\n")
    with (database.folder / "postgresql.conf").open("a") as file:
        file.write(f"unix_socket_directories = '{database.folder}'\nlisten_addresses = '127.0.0.1, ::1'\n")
    database.run("pg_ctl", "restart", "--log", str(database.folder / "log"))
    return database


def by_libpq(string: str) -> str | None:
    try:
        with closing(psycopg2.connect(string)) as connection, connection.cursor() as cursor:
            cursor.execute(WHERE)
            return cursor.fetchone()[0]
    except psycopg2.OperationalError:
        return None


def strings(nodes: Nodes, tls: Certificates, secure: Database, plain: Database) -> list[str]:
    stranger = Certificates(nodes.home / "stranger")
    certificate, key = tls.issue("certified")
    own_key = nodes.home / "own.key"
    own_key.write_bytes(key.read_bytes())
    passfile = nodes.home / "passwords"
    escaped = PASSWORD.replace(":", "\\:")
    passfile.write_text(f"127.0.0.1:1:*:scram:wrong\n127.0.0.1:{secure.port}:*:scram:{escaped}\n")
    for path in (own_key, passfile):
        path.chmod(0o600)
    one, two, closed = secure.port, plain.port, BASE + 9
    at = f"host=127.0.0.1 port={one} dbname=postgres"
    password = "password='" + PASSWORD.replace("'", "\\'") + "'"
    found = [
        f"postgresql://postgres@127.0.0.1:{one}/postgres?port={two}",
        f"postgres://nobody@localhost:{closed}/nothing?host=127.0.0.1&port={one}&user=postgres&dbname=template1",
        f"postgresql://127.0.0.1:{closed},[::1]:{two},127.0.0.1:{one}?user=postgres",
        f"postgresql://postgres@{quote(str(plain.folder), safe='')}:{two}",
        f"postgresql:///postgres?host={secure.folder}&port={one}&user=postgres&application_name=a+b%20c",
        f"postgresql://scram:{quote(PASSWORD, safe='')}@127.0.0.1:{one}/postgres?ssl=true&options=-c%20work_mem%3D7MB",
        f"host=localhost,localhost hostaddr=127.0.0.1,127.0.0.1 port={closed},{two} user=postgres connect_timeout=9",
        f"hostaddr = 127.0.0.1 port = {one} port={two} user='postgres'application_name=a\\ b keepalives_idle=9 tcp_user_timeout=9000",
        f"{at} user=postgres dbname=missing",
        f"{at} user=scram",
        f"{at} user=scram password=wrong",
        f"{at} user=scram passfile={passfile}",
        f"{at} user=scram {password} sslmode=disable",
        f"{at} user=scram {password} channel_binding=disable",
        *(f"{at} user={user} {password} channel_binding=require" for user in ("scram", "hashed", "postgres")),
        *(f"{at} user={user} {password}" for user in ("hashed", "clear", "certified")),
        f"{at} user=certified sslcert={certificate} sslkey={own_key}",
        f"{at} user=postgres sslrootcert=system",
        f"{at} user=postgres sslrootcert=system host=other hostaddr=127.0.0.1",
    ]
    for mode in ("disable", "allow", "prefer", "require"):
        found += [f"{at} user={user} sslmode={mode}" for user in ("postgres", "plain", "encrypted")]
        found += [f"{at} port={two} user=postgres sslmode={mode}"]
    for mode in ("prefer", "require", "verify-ca", "verify-full"):
        found += [f"{at} user=postgres sslmode={mode} sslrootcert={ca}" for ca in (tls.ca, stranger.ca)]
        # `server` is only the common name of the certificate.
        found += [f"{at} user=postgres sslmode={mode} sslrootcert={tls.ca} host={name} hostaddr=127.0.0.1" for name in ("server", "other")]
    return found


def like_libpq(nodes: Nodes) -> Iterator[str]:
    with ExitStack() as stack:
        tls = Certificates(nodes.home / "tls")
        secure = server(stack, nodes, BASE + 6, tls)
        plain = server(stack, nodes, BASE + 7, None)
        pooler = Pooler(nodes.home / "pooler", BASE + 8, secure, tls=tls)
        stack.callback(pooler.crash)
        os.environ.update(HOME=str(nodes.home), PGAPPNAME="inherited", SSL_CERT_FILE=str(tls.ca))
        both = f"host=127.0.0.1,127.0.0.1 port={secure.port},{plain.port} user=postgres target_session_attrs=read-write"
        compared = {f"d{at}": string for at, string in enumerate([*strings(nodes, tls, secure, plain), pooler.address, both])}
        sql = Sql(nodes, {**compared, "direct": secure.address, "pooled": pooler.address})
        arrived = 0
        for name, string in compared.items():
            ended = sql.run(name, WHERE)
            expected = by_libpq(string)
            got = ended["Records"][0][0]["place"] if "Records" in ended else None
            assert got == expected, (string, ended, expected)
            assert got or ended["error"] == "Invalid", (string, ended)
            assert "cr'et" not in str(ended), ended
            assert "--c" not in ended.get("cause", ""), ended  # the flags of Quorate's own clients
            arrived += got is not None
        assert 0 < arrived < len(compared)
        yield f"{arrived} connection strings lead where they lead libpq, and {len(compared) - arrived} fail for both"

        # The second notice exceeds the limit by so little that the server does not have to wait for the node to read it.
        notices = "RAISE NOTICE '%', repeat('x', 4193000); RAISE NOTICE '%', repeat('x', 2000)"
        flood = f"DO $$BEGIN {notices}; PERFORM pg_sleep(300); END$$"
        for count, name in enumerate(("direct", "pooled"), 1):
            assert "more than 4 MiB" in sql.run(name, flood)["cause"]
            until("it is cancelled", lambda count=count: (secure.folder / "log").read_text().count("due to user request") == count)
        yield "a statement that the node gives up is cancelled over TLS, also through pgbouncer"

        last = list(compared)[-1]
        assert sql.run(last, WHERE)["Records"][0][0]["place"].startswith(str(secure.port))
        with (secure.folder / "postgresql.conf").open("a") as file:
            file.write("default_transaction_read_only = on\n")
        secure.run("pg_ctl", "reload")
        until("it is read-only", lambda: secure.ask("SHOW transaction_read_only") == "on")
        assert sql.run(last, WHERE)["Records"][0][0]["place"] == by_libpq(both)
        assert sql.run("direct", WHERE)["error"] == "Unavailable"
        assert "cr'et" not in nodes.log(0).read_text()
        yield "pooled connections leave a host that has become read-only, and the log has no password"


def server_names(nodes: Nodes) -> Iterator[str]:
    tls = Certificates(nodes.home / "tls")
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(tls.certificate, tls.key)
    names = set()
    context.sni_callback = lambda _socket, name, _context: names.add(name)
    with socket.create_server(("127.0.0.1", BASE + 10)) as listener:
        listener.settimeout(PATIENCE_S)
        at = f"hostaddr=127.0.0.1 port={BASE + 10} sslmode=require"
        Sql(nodes, {"named": f"{at} host=named.test", "silent": f"{at} host=silent.test sslsni=0"})
        while len(names) < 2:  # recovery connects by itself
            with listener.accept()[0] as client, suppress(OSError):
                client.recv(8)
                client.sendall(b"S")
                context.wrap_socket(client, server_side=True).close()
    assert names == {"named.test", None}, names
    yield "the handshake names the host, unless sslsni is 0"


def dev(nodes: Nodes) -> Iterator[str]:
    command = [nodes.binary, "dev", "--ephemeral", "--nodes", "1", "--port", str(nodes.base), "--database"]
    for wrong, said in [("db=postgresql://u:secret@127.0.0.1?service=x", "`service`"), ("postgresql://u:secret@127.0.0.1?a=b", "NAME=")]:
        refused = subprocess.run([*command, wrong], capture_output=True, text=True, timeout=PATIENCE_S, check=False)
        assert refused.returncode and said in refused.stderr and "secret" not in refused.stderr, refused
    with ExitStack() as stack:
        database = Database(nodes.home / "postgres", BASE + 11)
        stack.callback(database.crash)
        process = stack.enter_context(subprocess.Popen([*command, f"db={database.address}"], stdout=subprocess.DEVNULL))
        stack.callback(process.terminate)
        ended = Sql(nodes).run("db", "SELECT 1 AS one")
        assert ended["Records"] == [[{"one": 1}]], json.dumps(ended)
    yield "quorate dev --database names a database, and refuses a wrong string without showing its password"


if __name__ == "__main__":
    for variable in [name for name in os.environ if name.startswith("PG")]:
        del os.environ[variable]
    main("connections", sys.argv[1], 1, BASE, [like_libpq, server_names, dev])
