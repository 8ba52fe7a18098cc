"""moto, which emulates AWS's services in memory."""

from __future__ import annotations

import sys
from typing import Any

from .ports import HOST, free_port, is_listening
from .process import Process, new_folder

REGION = "us-east-1"
#: Starts the server. By default, moto would run functions and Batch's jobs in the machine's Docker.
WITHOUT_DOCKER = """
from moto.core.config import default_user_config
from moto.server import main

default_user_config.update({"batch": {"use_docker": False}, "lambda": {"use_docker": False}})
main()
"""


class Moto(Process):
    """A server for all services, with the account 123456789012. It accepts any key."""

    def __init__(self) -> None:
        super().__init__(new_folder("moto") / "moto.log")
        port = free_port()
        self.url = f"http://{HOST}:{port}"
        #: The table [workflows.aws] of a node that calls it, as values and as TOML.
        self.settings = {"endpoint": self.url, "region": REGION}
        self.toml = f'[workflows.aws]\nendpoint = "{self.url}"\n'
        no_docker = {"DOCKER_HOST": f"tcp://{HOST}:{free_port()}"}
        self.spawn(sys.executable, "-c", WITHOUT_DOCKER, "--host", HOST, "--port", port, environment=no_docker)
        self.wait_until("moto listens", lambda: is_listening(port))

    def client(self, service: str) -> Any:
        """boto3's client for a service, by botocore's name of it."""
        import boto3  # the rig needs it for nothing else

        return boto3.Session("test", "test", region_name=REGION).client(service, endpoint_url=self.url)
