"""The worker of the activity `book`, with boto3: python3 -m workflows.bookkeeper ENDPOINT SOURCE TARGET. It books each operation id once."""

from __future__ import annotations

import json
import sys
import time
from typing import Any

import boto3
import psycopg2
from botocore.exceptions import BotoCoreError, ClientError

from .databases import book
from .states import ARN

ENDPOINT, SOURCE, TARGET = sys.argv[1:]
CONNECTIONS: dict[str, Any] = {}


def connection_to(name: str) -> Any:
    if name not in CONNECTIONS or CONNECTIONS[name].closed:
        CONNECTIONS[name] = psycopg2.connect(SOURCE if name == "source" else TARGET)
    return CONNECTIONS[name]


def main() -> None:
    client = boto3.Session("any", "any", region_name="us-east-1").client("stepfunctions", endpoint_url=f"http://{ENDPOINT}")
    while True:
        try:
            claimed = client.get_activity_task(activityArn=f"{ARN}:activity:book")
            if token := claimed.get("taskToken"):
                try:
                    entry = json.loads(claimed["input"])
                    book(connection_to(entry["database"]), entry)
                    client.send_task_success(taskToken=token, output="{}")
                except (LookupError, psycopg2.Error) as error:
                    client.send_task_failure(taskToken=token, error="NoAccount" if isinstance(error, LookupError) else "DatabaseDown")
        except (BotoCoreError, ClientError):
            time.sleep(0.1)  # the task times out, and is offered again


main()
