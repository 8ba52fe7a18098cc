#!/usr/bin/env bash
# The TypeScript client's style and types, and its tests with simulated nodes on free ports of loopback. It needs Node 26 and npm.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

npm ci --ignore-scripts
status=0
fail() { echo "$1" && status=1; }

npx biome ci --error-on-warnings --colors=off || fail "the linter objects; \`npm run format\` mends what it can"
npx tsc && npx tsc -p test && node --test --test-concurrency=1 test/*.test.js || status=1
if grep -q '"resolved"' package-lock.json; then fail "package-lock.json names a registry"; fi
exit $status
