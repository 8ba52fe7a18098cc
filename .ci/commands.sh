#!/usr/bin/env bash
# commands.sh FUNCTION ARGUMENTS...: the steps of steps.py that are more than one command.
# running.py sets CI_TARGET and CI_STEP, and in CI_UNCHANGED the parts of the step that need not run.
set -uo pipefail

TARGET=$CI_TARGET
BIN=$TARGET/release/quorate
LOGS=$TARGET/ci
PORT=2379
ENDPOINTS=127.0.0.1:2379,127.0.0.1:22379,127.0.0.1:32379
PYTEST=(tests/run --binary="$BIN" --logs="$LOGS/nodes" --outcomes="$LOGS/$CI_STEP.json" -n 4)
RUNNER=CARGO_TARGET_$(uname -m | tr '[:lower:]' '[:upper:]')_UNKNOWN_LINUX_GNU_RUNNER
DEV=

trap '[[ -n $DEV ]] && kill -KILL -- "-$DEV" 2>/dev/null' EXIT
trap 'exit 130' INT TERM

is_unchanged() { [[ " $CI_UNCHANGED " == *" $1 "* ]]; }

# size BYTES_MAX
size() {
    local bytes
    bytes=$(stat -c %s "$BIN") || return 1
    echo "the program has $bytes bytes, and may have $1"
    ((bytes <= $1)) && return 0
    echo "FAILED size: find out what grew, and remove it or raise PROGRAM_BYTES_MAX in .ci/steps.py"
    return 1
}

# With `--workspace` its dependencies have the features of the build before; `-p xtask` would compile them again.
xtask() {
    cargo build -q --release --workspace --bin xtask && "$TARGET/release/xtask" "$@"
}

# The README's command. A selection of packages would give them other features and build them again, so a runner leaves some out.
crate_tests() {
    [[ -z $CI_UNCHANGED ]] || export "$RUNNER=$PWD/.ci/unless-unchanged"
    cargo test --release --workspace --no-fail-fast
}

formatted() {
    { cargo fmt --version || rustup component add rustfmt; } && cargo fmt --all --check
}

# Cargo repeats the warnings of what it has compiled before. It does not know whether clippy has compiled a test, but the test's list of inputs does.
lints() {
    local said=$LOGS/lints.txt program
    cargo clippy --version || rustup component add clippy || return 1
    cargo test --release --workspace --no-run 2>"$said" || { cat "$said"; return 1; }
    for program in $(sed -n 's/^ *Executable .*(\(.*\))$/\1/p' "$said"); do
        grep -q CLIPPY_ARGS "$program.d" || rm "$program"
    done
    { cargo test --release --workspace --no-run --quiet && cargo build --release --workspace --bins --examples --quiet; } 2>&1 | tee "$said" &&
        ! grep -q '^warning' "$said"
}

on_patroni() {
    command -v patroni >/dev/null || { apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends patroni python3-etcd python3-idna; } &&
        "${PYTEST[@]}" -n 0 -s -m long conformance/patroni
}

install() {
    local missing=()
    node -e 'process.exit(parseInt(process.versions.node) < 26 ? 1 : 0)' || { echo "FAILED install: install Node 26 with npm; Debian's is older"; return 1; }
    need() { command -v "$1" >/dev/null || missing+=("$2"); }
    need etcdctl etcd-client
    need g++ g++
    need protoc protobuf-compiler
    need go golang-go
    need openssl openssl
    need curl curl
    need pkill procps
    need dig bind9-dnsutils
    need strace strace
    need valgrind valgrind
    need chromium-headless-shell chromium-headless-shell
    need ip iproute2
    need ethtool ethtool
    need clang-14 clang-14
    [[ -x /usr/sbin/nft ]] || need nft nftables
    [[ -e /usr/include/bpf/libbpf.h ]] || missing+=(libbpf-dev)
    compgen -G '/usr/lib/postgresql/*/bin/initdb' >/dev/null || missing+=(postgresql)
    [[ -x /usr/sbin/pgbouncer ]] || need pgbouncer pgbouncer
    [[ -d /usr/share/gocode/src/go.etcd.io/etcd/tests/e2e ]] || missing+=(golang-etcd-server-dev)
    python3 -c 'import ensurepip, venv' 2>/dev/null || missing+=(python3-venv)
    if ((${#missing[@]})); then
        echo "installing ${missing[*]}"
        local apt=(apt-get -o DPkg::Lock::Timeout=300 -qq)
        "${apt[@]}" update
        DEBIAN_FRONTEND=noninteractive timeout 600 "${apt[@]}" install -y --no-install-recommends "${missing[@]}" || return 1
    fi
    tests/run --version # installs what the end-to-end tests import
}

# Keyspaces of all kinds, and locks, on disks that take 40 ms for each sync. What answers too early is seen here,
# where a fast disk hides it.
slow_disk() {
    if ! strace -qq -o /dev/null true; then
        echo "slow_disk: 0 passed, 0 failed, 1 skipped"
        return 0
    fi
    local slow="strace --seccomp-bpf -f -qq -o /dev/null -e trace=fdatasync,fsync -e inject=fdatasync,fsync:delay_enter=40000"
    env TMPDIR="${TMPDIR:-/tmp}" "$RUNNER=$slow" cargo test --release --workspace --test all -- kernel_kinds etcd_locks --test-threads 16
}

# A cluster as a newcomer starts it.
start_dev() {
    setsid "$BIN" dev --ephemeral --port $PORT >"$LOGS/dev-$PORT.log" 2>&1 </dev/null &
    DEV=$!
    for _ in $(seq 300); do
        if python3 - $ENDPOINTS <<'PYTHON'
import sys, urllib.request
try:
    for endpoint in sys.argv[1].split(","):
        assert b"true" in urllib.request.urlopen(f"http://{endpoint}/health", timeout=2).read()
except (OSError, AssertionError):
    sys.exit(1)
PYTHON
        then return 0; fi
        kill -0 $DEV 2>/dev/null || break
        sleep 0.2
    done
    tail -n 40 "$LOGS/dev-$PORT.log"
    return 1
}

# fresh_cluster LIMIT_S COMMAND...: the suites compact and delete what they all share, so each gets a cluster of its own.
fresh_cluster() {
    local limit=$1 status=0
    shift
    start_dev || return 1
    timeout --kill-after=10 "$limit" "$@" || status=$?
    stop_dev || status=1
    return $status
}

stop_dev() {
    kill -TERM -- "-$DEV"
    for _ in $(seq 100); do
        kill -0 -- "-$DEV" 2>/dev/null || { DEV=; return 0; }
        sleep 0.1
    done
    echo "quorate dev did not stop within 10 s"
    kill -KILL -- "-$DEV"
    DEV=
    return 1
}

# What other people's clients and their own tests say, all at once: they wait more than they work.
suites() {
    # Ports of their own: the first suite has etcd's, which some of its tests need.
    local suite status=0 running=() PORT=$PORT ENDPOINTS=$ENDPOINTS
    for suite in python-etcd3 etcdctl etcd3gw tooz npm-etcd3; do
        (
            trap '[[ -n $DEV ]] && kill -KILL -- "-$DEV" 2>/dev/null' EXIT
            fresh_cluster 700 bash "conformance/$suite/run.sh" "$ENDPOINTS"
        ) >"$LOGS/$suite.log" 2>&1 &
        running+=("$!:$suite")
        PORT=$((PORT + 10))
        ENDPOINTS=127.0.0.1:$PORT,127.0.0.1:$((PORT + 20000)),127.0.0.1:$((PORT + 30000))
    done
    for suite in "${running[@]}"; do
        wait "${suite%%:*}" || status=1
        cat "$LOGS/${suite#*:}.log"
    done
    return $status
}

# One of its tests waits until a token expires.
rust_etcd_client() {
    conformance/on_cluster.py --binary "$BIN" --port $PORT --flag=--auth-token-ttl=3 conformance/etcd-client/run.sh
}

# Each protocol is simulated by the tests, too; here are those that users can run. `long` has many times the seeds.
simulated() {
    is_unchanged store || { "$BIN" simulate chain --seeds 2000 && "$BIN" simulate cluster --seeds 200; } || return 1
    is_unchanged herd || "$BIN" simulate herd --seeds 500
}

# Licenses, bans and sources. Advisories are left out, since their database is not in any package registry.
deny() {
    local program=$TARGET/deny/bin/cargo-deny
    if [[ ! -x $program ]]; then
        if command -v micromamba >/dev/null; then timeout 600 micromamba create -y -q -p "$TARGET/deny" -c conda-forge --override-channels cargo-deny=0.19.0
        else timeout 1500 cargo install -q --locked --root "$TARGET/deny" cargo-deny@0.19.0
        fi || return 1
    fi
    timeout 300 "$program" --locked check licenses bans sources
}

# The fuzz targets are a workspace of their own, which gets the versions of ours. Nothing here runs them, so a check is enough.
fuzz() {
    cp Cargo.lock fuzz/Cargo.lock && CARGO_PROFILE_DEV_DEBUG=false cargo check -q --manifest-path fuzz/Cargo.toml --target-dir "$TARGET/fuzz"
}

# So is the load of the benchmark against etcd.
load_generator() {
    local manifest=--manifest-path=bench/etcd/load/Cargo.toml
    cp Cargo.lock bench/etcd/load && cargo fmt $manifest --check &&
        CARGO_PROFILE_DEV_DEBUG=false cargo clippy -q $manifest --target-dir "$TARGET/fuzz" -- -D warnings
}

# Each crate compiles from the packages alone. The folder is new each time: cargo would take the sources that it has unpacked for an earlier run.
crate_packages() {
    local folder status=0
    folder=$(mktemp -d) || return 1
    cargo package --workspace --locked --target-dir "$folder" || status=$?
    rm -rf "$folder"
    return $status
}

end_to_end() {
    "${PYTEST[@]}" "$@"
}

# The files that have changed may have only long tests. Then pytest finds nothing to run, and ends with 5.
chosen_files() {
    "${PYTEST[@]}" "$@" || { (($? == 5)) && [[ -n $CI_UNCHANGED ]]; }
}

etcd_end_to_end() {
    BINARY=$BIN bash conformance/e2e/run.sh 127.0.0.1:20000
}

distance() {
    python3 bench/distance/run.py --systems quorate --binary "$BIN" "$@"
}

simulate() {
    "$BIN" simulate "$@"
}

on_disk() {
    TMPDIR=${TMPDIR:-/tmp} cargo test --release --workspace --test all -- kernel_ --test-threads 3
}

# Installation from a git URL, as a container's files, and as a Debian package on a new machine.
package() {
    apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends dpkg-dev mmdebstrap systemd-container &&
        "${PYTEST[@]}" -m long tests/install/test_packages.py
}

# The lab at its full size, FRR, and an upgrade from an earlier release.
jlb_long() {
    [[ -d /usr/lib/frr ]] || { apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends frr; } &&
        "${PYTEST[@]}" -n 0 -s -m long tests/jlb
}

# The hour that a release needs. `cargo xtask lab soak` takes other lengths and seeds.
soak() {
    command -v faketime >/dev/null || { apt-get -qq update && DEBIAN_FRONTEND=noninteractive apt-get -qq install -y --no-install-recommends faketime; } &&
        "${PYTEST[@]}" tests/soak/test_soak.py -n 0 -s -m long --hours=1
}

"$@"
