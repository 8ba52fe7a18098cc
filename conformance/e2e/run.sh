#!/usr/bin/env bash
# etcd's own end-to-end suite (Debian's golang-etcd-server-dev), which starts and stops clusters by itself on ports from
# 20000 on, so the endpoints given are not used. BINARY names our program; KIND=etcd runs it on etcd itself.
source "$(dirname "$0")/../lib.sh"
SOURCE=/usr/share/gocode/src/go.etcd.io/etcd
TEST=$CACHE/e2e.test
TEST_LIMIT_S=120
[[ -x $TEST ]] || GO111MODULE=off GOPATH=/usr/share/gocode go test -c -o "$TEST" go.etcd.io/etcd/tests/e2e
BIN=$OUT/bin
mkdir -p "$BIN"
ln -s "$(command -v etcdctl)" "$BIN/etcdctl"
if [[ $KIND == etcd ]]; then
    ln -s "$(command -v etcd)" "$BIN/etcd"
else
    ln -s "$(realpath "${BINARY:-$ROOT/target/release/quorate}")" "$BIN/etcd"
    export ETCD_BCRYPT_COST=4 # nearly every command of a test logs in, and the tests have time limits
fi
SKIP=$(sed -e '/^#/d' -e 's/  # .*//' "$HERE/not-selected" | paste -sd'|')
SELECTED=$("$TEST" -test.list '.*' | grep '^Test' | grep -vE "^($SKIP)$" | grep -E "^(${ONLY:-.*})$")
# A folder for the files of its nodes, so that they do not pile up.
mkdir -p "$OUT/tmp"
# Each test runs by itself. One that fails may leave its nodes running, on the ports that the next one needs.
run_each() {
    for name; do
        echo "=== RUN $name" >>"$OUT/log" # so that it fails if its program ends without a word
        TMPDIR=$OUT/tmp env -C "$SOURCE/tests/e2e" "$TEST" -test.v -test.timeout "${TEST_LIMIT_S}s" -test.run "^$name$" \
            -bin-dir "$BIN" -cert-dir "$SOURCE/integration/fixtures" >>"$OUT/log" 2>&1 </dev/null || pkill -KILL -f "^$BIN/etcd " || true
    done
}
run_each $SELECTED
# The suite gives each test 7 to 15 s of wall time, including etcd's election; on a busy machine, even etcd sometimes misses that. If a few
# tests failed, they run again, and the summary of CI names them. More than a few failures are no accident.
FAILED=$(grep -oP '^--- FAIL: \K\w+' "$OUT/log" | grep -vxFf <(sed 's/  # .*//' "$HERE/expected-failures.$KIND" 2>/dev/null) || true)
if [[ -n $FAILED && $(wc -l <<<"$FAILED") -le 3 ]]; then
    sed 's/.*/RETRIED &: it failed at the first try/' <<<"$FAILED"
    run_each $FAILED
fi
judge go "$OUT/log" <(grep -sE "^(${ONLY:-.*})[ /]" "$HERE/expected-failures.$KIND")
