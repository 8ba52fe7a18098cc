"""Programs that tests need: those of other projects, and earlier releases of ours. Each is fetched or built once, under target/."""

from __future__ import annotations

import contextlib
import fcntl
import json
import os
import platform
import shutil
import tempfile
from collections.abc import Iterator, Mapping
from pathlib import Path

from .process import run

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR", ROOT / "target")).resolve()
CACHE = TARGET / "tests"
FETCH_WITHIN_S = 900
BUILD_WITHIN_S = 3000
#: The programs of earlier commits that the user has built already.
prebuilt: dict[str, str] = {}


def from_debian(name: str, package: str) -> str:
    """The path of a program. If it is not installed, its package is only unpacked, because installing it would start a server."""
    folder = CACHE / "debian" / package
    wrapper = folder / name
    if found := shutil.which(name) or shutil.which(name, path="/usr/sbin"):
        return found
    with locked(package):
        if not wrapper.exists():
            unpack(package, folder)
            program = shutil.which(name, path=f"{folder}/usr/bin:{folder}/usr/sbin")
            assert program, f"Debian's package {package} has no program {name}"
            libraries = ":".join(f"{folder}/{lib}/{platform.machine()}-linux-gnu" for lib in ("usr/lib", "lib"))
            wrapper.write_text(f'#!/bin/sh\nLD_LIBRARY_PATH="{libraries}" exec "{program}" "$@"\n')
            wrapper.chmod(0o755)
    return str(wrapper)


def unpack(package: str, folder: Path) -> None:
    """Unpacks a package, and the packages that it needs and that are not installed."""
    folder.mkdir(parents=True, exist_ok=True)
    with tempfile.TemporaryDirectory() as archives, locked("apt"):
        Path(archives, "partial").mkdir()
        options = ["--reinstall", "--download-only", "--no-install-recommends", "-o", "Debug::NoLocking=1", "-o", f"Dir::Cache::archives={archives}"]
        run("apt-get", "-qq", "update", timeout=FETCH_WITHIN_S)
        run("apt-get", "-qq", "install", "-y", *options, package, timeout=FETCH_WITHIN_S)
        for archive in Path(archives).glob("*.deb"):
            run("dpkg-deb", "-x", archive, folder)


def from_conda(name: str, package: str) -> str:
    """The path of a program from conda-forge."""
    folder = CACHE / "conda" / package.replace("=", "-")
    program = folder / "bin" / name
    with locked("conda"):
        if not program.exists():
            run("micromamba", "create", "-y", "-q", "-p", folder, "-c", "conda-forge", "--override-channels", package, timeout=FETCH_WITHIN_S)
    return str(program)


def beside(binary: str, name: str) -> Path:
    """Another program of the workspace, like `quorate-chaos` or `examples/nightly`, which cargo puts beside ours."""
    program = Path(binary).parent / name
    assert program.exists(), f"there is no {program}: run `cargo build --release --workspace --bins --examples`"
    return program


def typescript_client() -> Path:
    """The folder of our npm package, which is built if its source is newer than the last build."""
    package = ROOT / "clients/typescript"
    lock_file, built = package / "package-lock.json", package / "dist/index.js"
    with locked("typescript"):
        if is_older(built, lock_file, package / "tsconfig.json", *package.glob("src/**/*.ts")):
            if is_older(package / "node_modules/.package-lock.json", lock_file):
                run("npm", "ci", "--ignore-scripts", cwd=package, timeout=FETCH_WITHIN_S)
            run("npm", "run", "build", cwd=package)
    return package


def typescript_project(home: Path, files: Mapping[str, str]) -> Path:
    """A new folder outside the repository, in which our npm package is installed and these files are compiled."""
    package = typescript_client()
    home.mkdir()
    (home / "package.json").write_text('{"type": "module"}')
    archive = run("npm", "pack", "--ignore-scripts", "--silent", package, cwd=home)
    run("npm", "install", "--offline", "--no-audit", "--no-fund", f"./{archive}", cwd=home)
    for name, text in files.items():
        (home / name).write_text(text + "\n")
    options = {"strict": True, "module": "NodeNext", "rewriteRelativeImportExtensions": True, "erasableSyntaxOnly": True}
    types = {"types": ["node"], "typeRoots": [str(package / "node_modules/@types")]}
    (home / "tsconfig.json").write_text(json.dumps({"compilerOptions": {**options, **types}}))
    run(package / "node_modules/.bin/tsc", cwd=home)
    return home


def is_older(made: Path, *sources: Path) -> bool:
    return not made.exists() or any(made.stat().st_mtime < source.stat().st_mtime for source in sources)


def release(commit: str) -> str:
    """The path of our program as an earlier commit builds it."""
    if commit in prebuilt:
        return prebuilt[commit]
    program = TARGET / f"release-{commit}/quorate"
    with locked(commit):
        if not program.exists():
            program.parent.mkdir(exist_ok=True)
            with tempfile.TemporaryDirectory(dir=program.parent) as source:
                run("git", "archive", "--output", f"{source}/source.tar", commit, cwd=ROOT)
                run("tar", "-xf", "source.tar", cwd=source)
                run("cargo", "build", "--release", "--target-dir", "target", "--bin", "quorate", cwd=source, timeout=BUILD_WITHIN_S)
                Path(source, "target/release/quorate").rename(program)
    return str(program)


@contextlib.contextmanager
def locked(name: str, mode: int = fcntl.LOCK_EX) -> Iterator[None]:
    """A lock among all runs of the tests of this repository."""
    CACHE.mkdir(parents=True, exist_ok=True)
    with open(CACHE / f"{name}.lock", "w") as file:
        fcntl.flock(file, mode)
        try:
            yield
        finally:
            fcntl.flock(file, fcntl.LOCK_UN)  # a forked child may still have the file open
