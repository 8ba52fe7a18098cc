#!/usr/bin/env bash
# The console's style and types, and that the checked-in files are what its source builds. It needs Node 26 and npm.
set -euo pipefail
cd "$(dirname "${BASH_SOURCE[0]}")"

DIST=../crates/api/console/dist
GZIPPED_BYTES_MAX=60000
BUILT=$(mktemp -d)
trap 'rm -rf "$BUILT"' EXIT

npm ci --ignore-scripts
status=0
fail() { echo "$1" && status=1; }

npx biome ci --error-on-warnings --colors=off || fail "the linter objects; \`npm run format\` mends what it can"
npx tsc || status=1
node build.js "$BUILT"
diff -rq "$BUILT" $DIST || fail "the checked-in files differ from the source: run \`npm run build\` in console/"
if grep -q '"resolved"' package-lock.json; then fail "package-lock.json names a registry"; fi

bytes=$(gzip -c "$BUILT"/{index.html,console.js,chunk.js,console.css,icon.svg} | wc -c)
echo "the first page needs $bytes bytes gzipped"
((bytes <= GZIPPED_BYTES_MAX)) || fail "that is more than $GZIPPED_BYTES_MAX"
exit $status
