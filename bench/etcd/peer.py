"""etcd 3.5 and etcd's own load generator, from Debian's archive. Both are kept under target/, and nothing is installed."""

from __future__ import annotations

import pathlib
import tempfile

from rig import TARGET, run

FOLDER = TARGET / "bench/etcd"
ARCHIVE = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian"
#: Where Debian's golang-etcd-server-dev has etcd's client and what it needs.
GO_LIBRARIES = "/usr/share/gocode"
WITHIN_S = 600


def server() -> str:
    """The etcd of Debian 13, which also runs on Debian 12."""
    program = FOLDER / "usr/bin/etcd"
    if not program.exists():
        FOLDER.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory() as name:
            folder = pathlib.Path(name)
            fetch(folder, f"deb {ARCHIVE} trixie main", "download", "etcd-server")
            run("dpkg-deb", "-x", next(folder.glob("*.deb")), FOLDER)
    return str(program)


def load_generator() -> str:
    """etcd's `tools/benchmark`, which Debian has only as source. It needs Debian 12's golang-go and golang-etcd-server-dev."""
    program = FOLDER / "benchmark"
    if not program.exists():
        with tempfile.TemporaryDirectory() as name:
            folder = pathlib.Path(name)
            fetch(folder, f"deb-src {ARCHIVE} bookworm main", "source", "--download-only", "etcd")
            tools = folder / "src/go.etcd.io/etcd"
            tools.mkdir(parents=True)
            run("tar", "-xf", next(folder.glob("*.orig.tar.*")), "-C", tools, "--strip-components=1", "--wildcards", "*/tools/benchmark")
            environment = {"GO111MODULE": "off", "GOPATH": f"{folder}:{GO_LIBRARIES}"}
            run("go", "build", "-o", program, "go.etcd.io/etcd/tools/benchmark", environment=environment, timeout=WITHIN_S)
    return str(program)


def fetch(folder: pathlib.Path, source: str, *words: str) -> None:
    """Runs apt-get in `folder` with one source, and leaves the lists of the system alone."""
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "sources.list").write_text(source + "\n")
    settings = [f"Dir::Etc::sourcelist={folder}/sources.list", "Dir::Etc::sourceparts=-", f"Dir::State::lists={folder}/lists", f"Dir::Cache={folder}"]
    apt = ["apt-get", "-qq", *(f"-o{setting}" for setting in settings)]
    run(*apt, "update", timeout=WITHIN_S)
    run(*apt, *words, cwd=folder, timeout=WITHIN_S)
