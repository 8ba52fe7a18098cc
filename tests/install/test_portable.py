"""Type-checks quorate-client and all that it depends on for Windows and macOS.

Nothing is linked or run, and ring's C code is not compiled, since that takes the SDKs of these systems. The compiler and its standard
libraries come from conda-forge, whose newest release is older than the one that we require.
"""

import pytest
from rig import ROOT, TARGET, run
from rig.programs import BUILD_WITHIN_S, locked

pytestmark = pytest.mark.long

VERSION = "1.96"
SYSTEMS = ["x86_64-pc-windows-msvc", "aarch64-apple-darwin"]
FOLDER = TARGET / "portable"


@pytest.fixture
def rustc():
    program = FOLDER / "rust/bin/rustc"
    libraries = [f"rust-std-{system}={VERSION}" for system in (run("rustc", "--print", "host-tuple"), *SYSTEMS)]
    with locked("conda"):
        if not program.exists():
            create = ["micromamba", "create", "-y", "-q", "-p", FOLDER / "rust", "-c", "conda-forge", "--override-channels", "--no-deps"]
            run(*create, f"rust={VERSION}", *libraries, timeout=BUILD_WITHIN_S)
    return str(program)


@pytest.mark.parametrize("system", SYSTEMS)
def test_the_client_compiles(rustc, system):
    # Cargo skips a build script if the configuration has its output, under the name of the library that it links.
    ring = run("cargo", "pkgid", "ring", cwd=ROOT).rpartition("@")[2].replace(".", "_")
    check = ["cargo", "check", "-q", "--locked", "--ignore-rust-version", "-p", "quorate-client", "--lib", "--examples"]
    check += ["--target", system, "--target-dir", FOLDER]
    run(*check, "--config", f"target.{system}.ring_core_{ring}_.rustc-link-lib=[]", environment={"RUSTC": rustc}, cwd=ROOT, timeout=BUILD_WITHIN_S)
