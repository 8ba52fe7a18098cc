#!/usr/bin/env bash
# Checks of the proxy: run.sh BINARY [SCRIPT [FLAGS...]]. Without a script, all of them.
source "$(dirname "$0")/../lib.sh"
packages=(
    hpack==4.2.0
    grpcio==1.86.1
    h2==4.3.0
    kosoku==0.1.0
    websockets==17.4
)
scripts=(
    process
    upgrades
    forwarding
    scenarios
    faults
    transport
    health
    dns_answers
    services
    http2
    smuggling
    websocket
    grpc_calls
)

# Debian's packages of these programs would start servers, so those that are missing are only unpacked, with the libraries that they need.
unpack_missing() {
    local tools=$CACHE/programs-$SUITE missing=() pair file
    export PATH=$PATH:/usr/sbin:$tools/bin
    for pair in haproxy:haproxy nginx:nginx varnishtest:varnish h2load:nghttp2-client wrk:wrk dig:bind9-dnsutils; do
        command -v "${pair%:*}" >/dev/null || missing+=("$pair")
    done
    ((${#missing[@]})) || return 0
    mkdir -p "$tools/bin" "$tools/debs/partial"
    apt-get -qq update
    apt-get -qq install -y --reinstall --download-only --no-install-recommends -o Debug::NoLocking=1 -o "Dir::Cache::archives=$tools/debs" "${missing[@]#*:}"
    for file in "$tools"/debs/*.deb; do dpkg-deb -x "$file" "$tools/unpacked"; done
    rm -r "$tools/debs"
    local libraries=$tools/unpacked/usr/lib/$(uname -m)-linux-gnu:$tools/unpacked/lib/$(uname -m)-linux-gnu
    for pair in "${missing[@]}"; do
        file=$(PATH=$tools/unpacked/usr/bin:$tools/unpacked/usr/sbin command -v "${pair%:*}")
        printf '#!/bin/sh\nLD_LIBRARY_PATH="%s" exec "%s" "$@"\n' "$libraries" "$file" >"$tools/bin/${pair%:*}"
        chmod +x "$tools/bin/${pair%:*}"
    done
}

unpack_missing
venv "${packages[@]}"
export PATH=$VENV/bin:$PATH
binary=$(realpath "$1") status=0
[[ $# -gt 1 ]] && exec python3 "$HERE/$2.py" "$binary" "${@:3}"
for script in "${scripts[@]}"; do
    python3 "$HERE/$script.py" "$binary" || status=1
done
exit $status
