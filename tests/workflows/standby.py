"""A PostgreSQL primary with a streaming standby, which take turns."""

from __future__ import annotations

import pathlib
import shutil

from rig import Authority, until

from .databases import Database, address_of


class Standby(Database):
    """A copy of a server that follows it."""

    def __init__(self, folder: pathlib.Path, primary: Database, port: int | None = None) -> None:
        self.primary = primary
        super().__init__(folder, primary.tls, port)

    def create(self) -> None:
        self.folder.chmod(0o700)
        # With TLS, libpq would look for a certificate in our home folder, which the server's user may not read.
        source = f"{address_of(self.primary.port, None)} sslmode=disable"
        self.run("pg_basebackup", "--dbname", source, "--write-recovery-conf", "--checkpoint=fast", "--no-sync")
        self.set(port=self.port)
        self.start()


class Pair:
    """Two servers. Replication is asynchronous until `synchronize`."""

    def __init__(self, folder: pathlib.Path, tls: Authority | None = None) -> None:
        self.primary = Database(folder, tls)
        self.standby: Database = Standby(folder.with_name(f"{folder.name}-2"), self.primary)

    def synchronize(self) -> None:
        self.primary.set(synchronous_standby_names="*")
        until("the standby is synchronous", lambda: self.primary.ask("SELECT count(*) FROM pg_stat_replication WHERE sync_state = 'sync'"))

    def stop_streaming(self) -> None:
        """From now on, what the primary writes is lost in a failover."""
        self.standby.set(primary_conninfo="")
        until("the standby is cut off", lambda: not self.primary.ask("SELECT count(*) FROM pg_stat_replication"))

    def fail_over(self) -> None:
        self.primary.kill()
        self.standby.run("pg_ctl", "promote")
        self.primary, self.standby = self.standby, self.primary

    def rebuild_standby(self) -> None:
        shutil.rmtree(self.standby.folder)
        self.standby = Standby(self.standby.folder, self.primary, self.standby.port)
        until("the standby streams", lambda: self.primary.ask("SELECT count(*) FROM pg_stat_replication WHERE state = 'streaming'"))
