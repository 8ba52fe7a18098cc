"""Patroni with real PostgreSQL on a cluster of ours, and on one of etcd's: kills the primary, and times the promotion.

    apt-get install patroni postgresql python3-etcd python3-idna
    tests/run -m long -s conformance/patroni

Two databases, of which Patroni makes one the primary and the other one its synchronous replica; it records that in the cluster, as it
would in etcd. The primary and its Patroni are killed (SIGKILL) while rows are written, the other one takes over when the leader's key has
run out, and the first comes back as a replica. Every row whose commit was acknowledged has to be there.

Patroni connects with TLS, and logs in as a user who may only use its keys. Before each kill, a new password hash ends its tokens.
"""

import contextlib
import os
import shutil
import signal
import time
from pathlib import Path

import pytest
from rig import HOST, Authority, Client, Cluster, Etcd, Process, attempt, free_port, run, until
from rig.programs import from_debian

pytestmark = [pytest.mark.long, pytest.mark.root, pytest.mark.needs("patroni", "pg_ctlcluster")]

BIN = max(Path("/usr/lib/postgresql").glob("*/bin"), default=None)
KILLS = 3
# The shortest times that Patroni accepts.
TTL_S, LOOP_S, RETRY_S = 20, 1, 3

CONFIG = """
scope: demo
name: pg{index}
restapi: {{ listen: "127.0.0.1:{rest}", connect_address: "127.0.0.1:{rest}" }}
etcd3: {{ hosts: [{hosts}], protocol: https, cacert: {home}/ca.crt, username: patroni, password: elephant }}
bootstrap:
  dcs: {{ ttl: {ttl}, loop_wait: {loop}, retry_timeout: {retry}, synchronous_mode: true, postgresql: {{ use_pg_rewind: true }} }}
  initdb: [ {{ encoding: UTF8 }}, data-checksums ]
postgresql:
  listen: "127.0.0.1:{port}"
  connect_address: "127.0.0.1:{port}"
  data_dir: {home}/data
  bin_dir: {bin}
  pgpass: {home}/pgpass
  pg_hba: [ "local all all trust", "host all all 127.0.0.1/32 trust", "host replication all 127.0.0.1/32 trust" ]
  parameters: {{ unix_socket_directories: {home} }}
  authentication:
    superuser: {{ username: postgres, password: none }}
    replication: {{ username: replicator, password: none }}
    rewind: {{ username: rewinder, password: none }}
"""


class Database(Process):
    """Patroni and its PostgreSQL."""

    def __init__(self, index, cluster, ca):
        self.home, self.port, rest = cluster.folder / f"pg{index}", free_port(), free_port()
        super().__init__(self.home.with_suffix(".log"))
        self.api = Client("", f"{HOST}:{rest}")
        self.home.mkdir()
        shutil.copy(ca.cert(), self.home)
        hosts = ", ".join(f'"{address}"' for address in cluster.addresses)
        config = CONFIG.format(index=index, rest=rest, hosts=hosts, ttl=TTL_S, loop=LOOP_S, retry=RETRY_S, port=self.port, home=self.home, bin=BIN)
        (self.home / "patroni.yml").write_text(config)
        shutil.chown(self.home, "postgres", "postgres")
        self.start()

    def start(self):
        self.spawn("runuser", "-u", "postgres", "--", "patroni", self.home / "patroni.yml", cwd=self.home)

    def kill(self):
        """Also kills the database, which has a session of its own."""
        if not self.group:
            return
        super().kill()
        with contextlib.suppress(FileNotFoundError):
            postmaster = int((self.home / "data/postmaster.pid").read_text().split()[0])
            children = Path(f"/proc/{postmaster}/task/{postmaster}/children").read_text().split()
            for process in [postmaster, *map(int, children)]:
                with contextlib.suppress(ProcessLookupError):
                    os.kill(process, signal.SIGKILL)

    def role(self):
        answer = self.api.request("GET /patroni", timeout=2)
        return answer.json() if answer.status else {}

    def leads(self):
        role = self.role()
        return role.get("role") in ("master", "primary") and role.get("state") == "running"

    def ask(self, text):
        """The result of a query, or None if it fails."""
        psql = [BIN / "psql", "-h", HOST, "-p", self.port, "-U", "postgres", "-qAt", "-v", "ON_ERROR_STOP=1"]
        done = attempt(*psql, "-c", text, environment={"PGCONNECT_TIMEOUT": "2"})
        return done.stdout.strip() if done.returncode == 0 else None


@pytest.fixture
def ca(folder):
    ca = Authority(folder / "ca", "patroni")
    ca.issue("server")
    return ca


@pytest.fixture(params=["quorate", "etcd"])
def cluster(request, binary, folder, ca):
    if request.param == "etcd":
        cluster = Cluster(from_debian("etcd", "etcd-server"), folder, node_type=Etcd)
    else:
        # Older versions may list the members before they log in.
        version = [int(part) for part in run("patroni", "--version").split()[-1].split(".")]
        cluster = Cluster(binary, folder, flags=["--public-member-list"] if version < [4, 1, 5] else [])
    cluster.use_tls(ca)
    cluster.up().enable_auth()
    for line in (
        "user add patroni:elephant", "role add patroni", "user grant-role patroni patroni",
        "role grant-permission patroni readwrite /service/demo/ --prefix",
    ):
        cluster[0].etcdctl(*line.split())
    return cluster


def test_the_replica_takes_over_with_every_acknowledged_row(cluster, ca):
    databases = [Database(index, cluster, ca) for index in range(2)]
    primary = until("there is a primary", lambda: next(filter(Database.leads, databases), None))
    [other] = [database for database in databases if database is not primary]
    until("there is a table", lambda: primary.ask("CREATE TABLE IF NOT EXISTS rows (n int PRIMARY KEY)") is not None)
    until("there is a synchronous replica", lambda: other.role().get("sync_standby"))
    for kill in range(KILLS):
        cluster[0].etcdctl("user", "passwd", "patroni", "--interactive=false", input="elephant\n")
        acknowledged = {n for n in range(50 * kill, 50 * kill + 50) if primary.ask(f"INSERT INTO rows VALUES ({n})") is not None}
        killed = time.monotonic()
        primary.kill()
        until("the replica is promoted", lambda other=other: other.leads() and other.ask("CREATE TABLE IF NOT EXISTS again (n int)") is not None)
        print(f"{cluster.kind}: the other one took over after {time.monotonic() - killed:.1f} s, of which the leader's key lasts {TTL_S}")
        assert acknowledged
        assert acknowledged <= set(map(int, other.ask("SELECT n FROM rows").split()))
        primary.start()
        until("there is a synchronous replica", lambda primary=primary: primary.role().get("sync_standby"))
        primary, other = other, primary
