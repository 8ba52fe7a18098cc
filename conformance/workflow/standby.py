"""A PostgreSQL primary with a streaming standby, which take turns."""

from __future__ import annotations

import pathlib
import shutil

from databases import OWNER, Certificates, Database, address_of, make_folder
from nodes import until


class Standby(Database):
    """A copy of a server that follows it."""

    def __init__(self, folder: pathlib.Path, port: int, primary: Database, tls: Certificates | None) -> None:
        self.folder = folder
        self.port = port
        self.address = address_of(port, tls)
        self.user = OWNER
        make_folder(folder)
        folder.chmod(0o700)
        # With TLS, libpq would look for a certificate in our home folder, which the server's user may not read.
        source = f"{address_of(primary.port, None)} sslmode=disable"
        self.run("pg_basebackup", "--dbname", source, "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
        with (folder / "postgresql.conf").open("a") as file:
            file.write(f"port = {port}\n")
        self.start()


def configure(database: Database, setting: str, value: str) -> None:
    with (database.folder / "postgresql.auto.conf").open("a") as file:
        file.write(f"{setting} = '{value}'\n")
    database.run("pg_ctl", "reload")


class Pair:
    """Two servers on these ports. Replication is asynchronous until `synchronize`."""

    def __init__(self, folder: pathlib.Path, ports: tuple[int, int], tls: Certificates | None = None) -> None:
        self.tls = tls
        self.primary = Database(folder, ports[0], tls)
        self.standby: Database = Standby(folder.with_name(f"{folder.name}-2"), ports[1], self.primary, tls)

    def synchronize(self) -> None:
        configure(self.primary, "synchronous_standby_names", "*")
        until("the standby is synchronous", lambda: self.primary.ask("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'"))

    def stop_streaming(self) -> None:
        """From now on, what the primary writes is lost in a failover."""
        configure(self.standby, "primary_conninfo", "")
        until("the standby is cut off", lambda: not self.primary.ask("SELECT count(*) FROM pg_stat_replication"))

    def fail_over(self) -> None:
        self.primary.crash()
        self.standby.run("pg_ctl", "promote")
        self.primary, self.standby = self.standby, self.primary

    def rebuild_standby(self) -> None:
        shutil.rmtree(self.standby.folder)
        self.standby = Standby(self.standby.folder, self.standby.port, self.primary, self.tls)
        until("the standby streams", lambda: self.primary.ask("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"))

    def crash(self) -> None:
        self.primary.crash()
        self.standby.crash()
