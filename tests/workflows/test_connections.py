"""Connection strings and TLS: a node must arrive where libpq arrives, as the same user and with the same encryption, or fail as libpq does."""

from __future__ import annotations

import os
import socket
import ssl
from contextlib import closing, suppress
from pathlib import Path
from urllib.parse import quote

import psycopg2
import pytest
from rig import PATIENCE_S, Authority, Cluster, Dev, attempt, free_port, until
from rig.cluster import DEV_PORTS

from .databases import Database, Pooler, certificates, settings
from .sql import Sql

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
#: Connection strings with the names of `Servers.words`.
STRINGS = [
    "postgresql://postgres@127.0.0.1:{one}/postgres?port={two}",
    "postgres://nobody@localhost:{closed}/nothing?host=127.0.0.1&port={one}&user=postgres&dbname=template1",
    "postgresql://127.0.0.1:{closed},[::1]:{two},127.0.0.1:{one}?user=postgres",
    "postgresql://postgres@{quoted_folder_two}:{two}",
    "postgresql:///postgres?host={folder_one}&port={one}&user=postgres&application_name=a+b%20c",
    "postgresql://scram:{quoted_password}@127.0.0.1:{one}/postgres?ssl=true&options=-c%20work_mem%3D7MB",
    "host=localhost,localhost hostaddr=127.0.0.1,127.0.0.1 port={closed},{two} user=postgres connect_timeout=9",
    "hostaddr = 127.0.0.1 port = {one} port={two} user='postgres'application_name=a\\ b keepalives_idle=9 tcp_user_timeout=9000",
    "{at} user=postgres dbname=missing",
    "{at} user=scram",
    "{at} user=scram password=wrong",
    "{at} user=scram passfile={passfile}",
    "{at} user=scram {password} sslmode=disable",
    "{at} user=scram {password} channel_binding=disable",
    *(f"{{at}} user={user} {{password}} channel_binding=require" for user in ("scram", "hashed", "postgres")),
    *(f"{{at}} user={user} {{password}}" for user in ("hashed", "clear", "certified")),
    "{at} user=certified sslcert={certificate} sslkey={key}",
    "{at} user=postgres sslrootcert=system",
    "{at} user=postgres sslrootcert=system host=other hostaddr=127.0.0.1",
    *(
        f"{{at}} {rest} sslmode={mode}"
        for mode in ("disable", "allow", "prefer", "require")
        for rest in ("user=postgres", "user=plain", "user=encrypted", "port={two} user=postgres")
    ),
    *(
        f"{{at}} user=postgres sslmode={mode} sslrootcert={rest}"
        for mode in ("prefer", "require", "verify-ca", "verify-full")
        # `server` is only the common name of the certificate.
        for rest in ("{ca}", "{stranger}", "{ca} host=server hostaddr=127.0.0.1", "{ca} host=other hostaddr=127.0.0.1")
    ),
    "{pooler}",
    "host=127.0.0.1,127.0.0.1 port={one},{two} user=postgres target_session_attrs=read-write",
]


def server(folder: Path, tls: Authority | None) -> Database:
    database = Database(folder, tls)
    password = PASSWORD.replace("'", "''")
    for user in ("encrypted", "plain", "certified", "scram", "clear", "hashed"):
        method = "md5" if user == "hashed" else "scram-sha-256"
        database.ask(f"SET password_encryption = '{method}'; CREATE ROLE {user} LOGIN PASSWORD '{password}'")
    (database.folder / "pg_hba.conf").write_text(RULES if tls else "local all all trust\nhost all all all trust\n")
    database.stop()
    database.set(unix_socket_directories=database.folder, listen_addresses="127.0.0.1, ::1")
    database.start()
    return database


def by_libpq(string: str) -> str | None:
    try:
        with closing(psycopg2.connect(string)) as connection, connection.cursor() as cursor:
            cursor.execute(WHERE)
            return cursor.fetchone()[0]
    except psycopg2.OperationalError:
        return None


class Servers:
    """A server with TLS and pgbouncer, a server without, and a node that has each of STRINGS, by its number."""

    def __init__(self, binary: str, home: Path, tls: Authority) -> None:
        self.home, self.tls = home, tls
        self.secure = server(home / "secure", tls)
        self.plain = server(home / "plain", None)
        self.pooler = Pooler(home / "pooler", self.secure, tls=tls)
        words = self.words()
        self.strings = [string.format(**words) for string in STRINGS]
        numbered = {f"d{number}": string for number, string in enumerate(self.strings)}
        self.cluster = Cluster(binary, home, 1, settings=settings(direct=self.secure.address, pooled=self.pooler.address, **numbered)).up()
        self.sql = Sql(self.cluster)

    def words(self) -> dict[str, object]:
        self.tls.issue("certified", hosts="")
        passfile = self.home / "passwords"
        escaped = PASSWORD.replace(":", "\\:")
        passfile.write_text(f"127.0.0.1:1:*:scram:wrong\n127.0.0.1:{self.secure.port}:*:scram:{escaped}\n")
        passfile.chmod(0o600)
        return {
            "at": f"host=127.0.0.1 port={self.secure.port} dbname=postgres",
            "one": self.secure.port,
            "two": self.plain.port,
            "closed": free_port(),
            "pooler": self.pooler.address,
            "folder_one": self.secure.folder,
            "quoted_folder_two": quote(str(self.plain.folder), safe=""),
            "password": "password='" + PASSWORD.replace("'", "\\'") + "'",
            "quoted_password": quote(PASSWORD, safe=""),
            "passfile": passfile,
            "certificate": self.tls.cert("certified"),
            "key": self.tls.key("certified"),
            "ca": self.tls.cert(),
            "stranger": Authority(self.home / "stranger", "ca").cert(),
        }


@pytest.fixture(scope="module", autouse=True)
def environment():
    """Both libpq and the node read these variables, so the user's must not count."""
    with pytest.MonkeyPatch.context() as patch:
        for variable in [name for name in os.environ if name.startswith("PG")]:
            patch.delenv(variable)
        yield patch


@pytest.fixture(scope="module")
def servers(binary, module_folder, environment):
    tls = certificates(module_folder / "tls")
    environment.setenv("HOME", str(module_folder))
    environment.setenv("PGAPPNAME", "inherited")
    environment.setenv("SSL_CERT_FILE", str(tls.cert()))
    return Servers(binary, module_folder, tls)


@pytest.mark.parametrize("number", range(len(STRINGS)), ids=STRINGS)
def test_a_string_leads_where_it_leads_libpq(servers, number):
    ended = servers.sql.run(f"d{number}", WHERE)
    place = ended["Records"][0][0]["place"] if "Records" in ended else None
    assert place == by_libpq(servers.strings[number]), ended
    assert place or ended["error"] == "Invalid"
    assert "cr'et" not in str(ended)
    assert "--c" not in ended.get("cause", "")  # the flags of Quorate's own clients


def test_some_strings_lead_to_a_server_and_some_do_not(servers):
    assert {by_libpq(string) is None for string in servers.strings} == {True, False}


@pytest.mark.parametrize("name", ["direct", "pooled"])
def test_a_statement_that_the_node_gives_up_is_cancelled_over_tls(servers, name):
    def cancellations() -> int:
        return servers.secure.said().count("due to user request")

    # The second notice exceeds the limit by so little that the server does not have to wait for the node to read it.
    notices = "RAISE NOTICE '%', repeat('x', 4193000); RAISE NOTICE '%', repeat('x', 2000)"
    before = cancellations()
    assert "more than 4 MiB" in servers.sql.run(name, f"DO $$BEGIN {notices}; PERFORM pg_sleep(300); END$$")["cause"]
    until("it is cancelled", lambda: cancellations() == before + 1)


def test_pooled_connections_leave_a_host_that_has_become_read_only(servers):
    sql, secure, both = servers.sql, servers.secure, f"d{len(STRINGS) - 1}"
    assert sql.run(both, WHERE)["Records"][0][0]["place"].startswith(str(secure.port))
    secure.set(default_transaction_read_only="on")
    until("it is read-only", lambda: secure.ask("SHOW transaction_read_only") == "on")
    assert sql.run(both, WHERE)["Records"][0][0]["place"] == by_libpq(servers.strings[-1])
    assert sql.run("direct", WHERE)["error"] == "Unavailable"


def test_the_log_has_no_password(servers):
    assert "cr'et" not in servers.cluster[0].said()


def test_the_handshake_names_the_host_unless_sslsni_is_0(binary, folder, ca):
    context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    context.load_cert_chain(ca.cert("server"), ca.key("server"))
    names, port = set(), free_port()
    context.sni_callback = lambda _socket, name, _context: names.add(name)
    with socket.create_server(("127.0.0.1", port)) as listener:
        listener.settimeout(PATIENCE_S)
        at = f"hostaddr=127.0.0.1 port={port} sslmode=require"
        Sql(Cluster(binary, folder, 1, settings=settings(named=f"{at} host=named.test", silent=f"{at} host=silent.test sslsni=0")).up())
        while len(names) < 2:  # recovery connects by itself
            with listener.accept()[0] as client, suppress(OSError):
                client.recv(8)
                client.sendall(b"S")
                context.wrap_socket(client, server_side=True).close()
    assert names == {"named.test", None}


def test_dev_names_a_database(binary, folder):
    database = Database(folder / "postgres")
    dev = Dev(binary, folder, 1, flags=["--database", f"db={database.address}"]).up()
    assert Sql(dev).run("db", "SELECT 1 AS one").get("Records") == [[{"one": 1}]]


@pytest.mark.parametrize(("wrong", "said"), [("db=postgresql://u:secret@127.0.0.1?service=x", "`service`"), ("postgresql://u:secret@127.0.0.1?a=b", "NAME=")])
def test_dev_refuses_a_wrong_string_without_showing_its_password(binary, wrong, said):
    refused = attempt(binary, "dev", "--ephemeral", "--nodes", 1, "--port", free_port((0, 1), DEV_PORTS), "--database", wrong)
    assert refused.returncode and said in refused.stderr and "secret" not in refused.stderr
