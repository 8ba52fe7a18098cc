"""etcd 3.5 from Debian's archive, and the load generator. Both are kept under target/, and nothing is installed."""

from __future__ import annotations

import functools
import pathlib
import shutil
import tempfile

from rig import ROOT, TARGET, run

FOLDER = TARGET / "bench/etcd"
ARCHIVE = "[signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] http://deb.debian.org/debian"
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


@functools.cache
def load_generator() -> str:
    """The program in `load`, with the versions of our own libraries. It needs protoc."""
    source = pathlib.Path(__file__).with_name("load")
    shutil.copy(ROOT / "Cargo.lock", source)
    run("cargo", "build", "-q", "--release", "--target-dir", FOLDER / "load", cwd=source, timeout=WITHIN_S)
    return str(FOLDER / "load/release/etcd-load")


def fetch(folder: pathlib.Path, source: str, *words: str) -> None:
    """Runs apt-get in `folder` with one source, and leaves the lists of the system alone."""
    (folder / "lists/partial").mkdir(parents=True)
    (folder / "sources.list").write_text(source + "\n")
    settings = [f"Dir::Etc::sourcelist={folder}/sources.list", "Dir::Etc::sourceparts=-", f"Dir::State::lists={folder}/lists", f"Dir::Cache={folder}"]
    apt = ["apt-get", "-qq", *(f"-o{setting}" for setting in settings)]
    run(*apt, "update", timeout=WITHIN_S)
    run(*apt, *words, cwd=folder, timeout=WITHIN_S)
