#!/usr/bin/env bash
# Checks of workflows with boto3, the AWS CLI and PostgreSQL: run.sh BINARY [SCRIPT [FLAGS...]]. Without a script, all of them.
source "$(dirname "$0")/../lib.sh"
venv boto3==1.45.8 awscli==1.46.3 psycopg2-binary
export PATH=$VENV/bin:$PATH
binary=$(realpath "$1") status=0
[[ $# -gt 1 ]] && exec python3 "$HERE/$2.py" "$binary" "${@:3}"
for script in definitions commands replay api tasks sagas stops kills connections statements doubts timelines money; do
    python3 "$HERE/$script.py" "$binary" || status=1
done
exit $status
