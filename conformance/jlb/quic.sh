#!/usr/bin/env bash
# quic.py, with aioquic installed: quic.sh BINARY.
source "$(dirname "$0")/../lib.sh"
venv aioquic==1.9.3
exec "$VENV/bin/python3" "$HERE/quic.py" "$1"
