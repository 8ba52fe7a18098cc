#!/usr/bin/env bash
# The Python client's types and tests, the types of `.ci/`, and the style of all Python in the repository (`ruff.toml`). It needs python3 with
# venv, and installs the rest into `target/python`. The tests start servers on free ports of loopback.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")/../.."

PACKAGES=(ruff==0.17.9 mypy==2.5.0)
VENV=${CARGO_TARGET_DIR:-target}/python/$(cksum <<<"${PACKAGES[*]}" | cut -d' ' -f1)
if [[ ! -e $VENV/ready ]]; then
    python3 -m venv --clear "$VENV"
    "$VENV/bin/pip" install -q --disable-pip-version-check "${PACKAGES[@]}"
    touch "$VENV/ready"
fi

status=0
"$VENV/bin/ruff" check --no-cache . || status=1
"$VENV/bin/mypy" --strict --cache-dir "$VENV/mypy" clients/python || status=1
"$VENV/bin/mypy" --strict --cache-dir "$VENV/mypy-ci" .ci/*.py packaging/build_site.py || status=1
python3 clients/python/tests || status=1
exit $status
