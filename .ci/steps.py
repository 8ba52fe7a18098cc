"""The steps, and what each of them reads. One profile (release) is built once and serves all steps."""

from __future__ import annotations

import enum
from collections.abc import Callable
from dataclasses import dataclass

import inputs
from inputs import Parts, Tree

#: The size of target/release/quorate that the step `size` allows.
PROGRAM_BYTES_MAX = 96_500_000


class Lane(enum.Enum):
    """Steps of one lane run one after the other, and lanes run side by side."""

    MAIN = enum.auto()
    #: These wait for the network, so they run beside the build.
    NETWORK = enum.auto()
    #: Most tests wait more than they work. Checks that only compute get the processor time that the tests leave.
    COMPUTING = enum.auto()
    #: etcd's end-to-end suite has the ports from 20000 on, which pytest's tests leave alone.
    ETCD = enum.auto()


@dataclass(frozen=True)
class Step:
    name: str
    limit_s: int
    #: A line for bash, in which `run` calls a function of commands.sh.
    command: str
    #: None for a step that always runs.
    reads: Callable[[Tree], Parts] | None = None
    #: The steps that build what this one runs.
    needs: tuple[str, ...] = ()
    lane: Lane = Lane.MAIN
    #: The lanes that must have ended before this step begins.
    after: tuple[Lane, ...] = ()


@dataclass(frozen=True)
class Suite:
    """Folders of end-to-end tests, which can be asked for by name like a step. All of them run in the one step `pytest`."""

    name: str
    folders: tuple[str, ...]
    #: The code that these tests are chiefly about. After a change to it, `quick` runs them before others.
    subject: tuple[str, ...] = ()


BUILD = ("build",)
OTHER_LANES = (Lane.NETWORK, Lane.COMPUTING, Lane.ETCD)
STORE = ("crates/store", "crates/core", "crates/api/etcd", "crates/server")

#: In the order in which they begin. A step of another lane than MAIN begins when the steps of MAIN above it have ended.
STEPS = (
    Step("fmt", 120, "run formatted", inputs.workspace),
    Step("install", 1800, "run install", lane=Lane.NETWORK),
    Step("deny", 1800, "run deny", inputs.manifests, lane=Lane.NETWORK),
    Step("python", 600, "bash clients/python/check.sh", inputs.python, lane=Lane.NETWORK),
    Step("typescript", 600, "bash clients/typescript/check.sh", inputs.under("clients/typescript"), lane=Lane.NETWORK),
    Step("selection", 120, "python3 .ci/test_selection.py", inputs.under(".ci", "tests", "conformance"), lane=Lane.NETWORK),
    Step("console", 600, "bash console/check.sh", inputs.under("console", "crates/api/console"), lane=Lane.NETWORK),
    # With these flags each package has the features that `cargo test` gives it, so nothing is compiled twice. And the tools get the core
    # that the program's last crate leaves. The README's command then finds nothing to do.
    Step("build", 3000, "cargo build --release --workspace --bins --examples && cargo build --release"),
    Step("size", 60, f"run size {PROGRAM_BYTES_MAX}", needs=BUILD),
    Step("tidy", 600, "run xtask tidy", after=(Lane.NETWORK,)),
    Step("bpf", 600, "run xtask bpf --check", inputs.under("crates/jlb", "xtask"), after=(Lane.NETWORK,)),
    # It compiles the tests, which lints them and all that they contain: see .cargo/rustc-wrapper.
    Step("clippy", 3600, "run lints", inputs.workspace, lane=Lane.COMPUTING),
    Step("simulate", 3600, "run simulated", inputs.simulations, BUILD, Lane.COMPUTING),
    Step("e2e", 1800, "run etcd_end_to_end", inputs.store_and("conformance"), BUILD, Lane.ETCD),
    Step("pytest", 3600, 'run chosen_files "$@"', inputs.test_files, BUILD, after=(Lane.NETWORK,)),
    Step("tests", 2400, "run crate_tests", inputs.crate_tests, after=OTHER_LANES),
    Step("slow_disk", 900, "run slow_disk", inputs.store_and(), after=OTHER_LANES),
    Step("regions", 200, "run distance --round-trips 70 300 --places all deciding --seconds 5", inputs.store_and("bench", "tests/rig"), BUILD,
         after=OTHER_LANES),
)

#: Tests whose duration is unknown run in this order, so the folders with many short tests come last.
SUITES = (
    Suite("chaos", ("tests/faults",), STORE),
    # It also has each folder that no other suite names.
    Suite("store", ("tests/store",), STORE),
    Suite("surface", ("tests/upgrade",)),
    Suite("tour", ("tests/dev",), ("crates/quorate",)),
    Suite("manual", ("tests/manual",), ("docs", "README.md")),
    Suite("jlb", ("tests/jlb",), ("crates/jlb",)),
    Suite("browser", ("tests/console",), ("console", "crates/api/console")),
    Suite("tls", ("tests/tls",), ("crates/core/tls",)),
    Suite("backup", ("tests/backup",), ("crates/store/backup", "crates/store/etcd-import")),
    Suite("auth", ("tests/auth",), ("crates/store/frontend", "crates/api/gateway")),
    Suite("workflows", ("tests/workflows", "conformance/stepfunctions", "conformance/jsonata"), ("crates/workflows", "clients")),
    Suite("python_client", ("tests/python_client",), ("clients/python",)),
    Suite("clients", ("tests/clients",), ("clients", "crates/clients/client")),
    Suite("proxy", ("tests/proxy", "conformance/autobahn"), ("crates/proxy",)),
)

#: `quick` adds end-to-end tests to these steps.
QUICK = ("fmt", "install", "deny", "python", "typescript", "selection", "size", "tidy", "tests", "clippy")


def long_tests(name: str, limit_s: int, arguments: str, after: tuple[Lane, ...] = ()) -> Step:
    return Step(name, limit_s, f"run end_to_end -m long {arguments}", needs=BUILD, after=after)


def computing(name: str, command: str, needs: tuple[str, ...] = ()) -> Step:
    """It may get no processor for as long as other steps work, so its limit only ends a hang."""
    return Step(name, 8 * 3600, command, needs=needs, lane=Lane.COMPUTING)


#: For steps that judge times, or that would wait for cargo's lock on the build.
ALONE = (Lane.COMPUTING,)

#: These run only when they, or `long`, are asked for.
LONG_STEPS = (
    # Each of these five compiles a tree of dependencies for itself.
    computing("docs", 'RUSTDOCFLAGS="-D warnings" cargo doc --workspace --no-deps --release -q'),
    computing("fuzz", "run fuzz"),
    computing("load_generator", "run load_generator"),
    computing("crate_packages", "run crate_packages"),
    Step("suites", 1500, "run suites", needs=BUILD),
    Step("rust_etcd_client", 900, "run rust_etcd_client", needs=BUILD),
    computing("proofs", "cargo test --release -p quorate-checker --features proofs --test all"),
    computing("store_histories", "cargo test --release -p quorate-kv --features proofs --lib random"),
    long_tests("migrate_large", 1800, "-rP tests/backup/test_migration.py"),
    long_tests("workflow_kills", 3600, "-rP tests/workflows/test_kills.py"),
    long_tests("shop", 3600, "-n 0 -rP tests/workflows/test_shop.py"),
    computing("cluster_seeds", "run simulate cluster --seeds 20000", needs=BUILD),
    computing("herd_seeds", "run simulate herd --seeds 30000", needs=BUILD),
    long_tests("money", 3600, "-rP tests/workflows/test_money.py tests/workflows/test_failovers.py"),
    long_tests("proxy_upgrades", 600, "-n 0 -s tests/proxy/test_upgrades.py"),
    long_tests("proxy_faults", 600, "-n 0 -s tests/proxy/test_faults.py"),
    long_tests("many_sites", 1800, "-n 0 -s tests/proxy/test_site_certificates.py"),
    long_tests("rollouts", 2400, "-n 0 -s tests/proxy/test_rollouts.py tests/proxy/test_elections.py tests/proxy/test_names.py"),
    Step("jlb_load", 3900, "run jlb_long", needs=BUILD, after=ALONE),
    long_tests("s3", 900, "tests/backup/test_s3.py tests/workflows/test_aws_s3.py"),
    long_tests("map_runs", 3600, "-n 0 -s tests/workflows/test_map_runs.py"),
    long_tests("aws_protocols", 1800, "tests/workflows/test_aws_protocols.py"),
    long_tests("store_kills", 3000, "tests/faults/test_kills.py tests/faults/test_locks.py"),
    long_tests("large_console", 2400, "-n 0 tests/console", ALONE),
    long_tests("partition", 600, "tests/faults/test_partition.py"),
    long_tests("new_route", 300, "-n 0 tests/faults/test_gray.py"),
    long_tests("zones", 1200, "tests/store/test_placement.py"),
    long_tests("many_links", 600, "tests/tls/test_nodes.py"),
    long_tests("kubernetes", 1800, "-n 2 tests/kubernetes tests/etcd_setup"),
    Step("soak", 9000, "run soak", needs=BUILD, after=ALONE),
    Step("on_disk", 1200, "run on_disk", after=ALONE),
    Step("distance", 900, "run distance", needs=BUILD, after=ALONE),
    Step("slow_node", 400, "run distance --slow-disk", needs=BUILD, after=ALONE),
    long_tests("upgrade", 3000, "tests/upgrade"),
    Step("package", 3900, "run package", needs=BUILD, after=ALONE),
    long_tests("tools", 600, "tests/store tests/proxy/test_monitoring.py --ignore tests/store/test_placement.py"),
    long_tests("portable", 900, "tests/install/test_portable.py"),
    long_tests("products", 1500, "conformance/products"),
    Step("patroni", 1200, "run on_patroni", needs=BUILD),
)


def suite_of(test: str) -> Suite:
    """The suite of a file, or of a test in it."""
    named = [suite for suite in SUITES if inputs.is_under(test, suite.folders)]
    return named[0] if named else next(suite for suite in SUITES if suite.name == "store")
