"""A proxy that starts while its cluster is away serves the services that it stored."""

from __future__ import annotations

import os
from pathlib import Path

import pytest
from rig import HOST, free_port, is_listening

from .harness import Origin, Proxy, fetch, until
from .test_services import Operator, names


def stored(folder: Path, text: str) -> Path:
    return until(f"a file has {text}", lambda: [file for file in folder.glob("services-*") if text in file.read_text()])[0]


def start(operator: Operator, *flags: object, **environment: str) -> Proxy:
    environment = {**operator.environment, **environment}
    return operator.enter_context(Proxy(operator.cluster.binary, None, "--threads", 1, *flags, environment=environment))


def test_a_proxy_that_restarts_without_its_cluster_serves_what_it_knew_and_then_follows(operator):
    with Origin("b") as b, Origin("c") as c:
        port, other, admin = operator.web(Origin("a")), free_port(), free_port()
        operator.do(f"service create other --listen {HOST}:{other}")
        first = operator.proxy()
        operator.do(f"service update web --to {b.address}")
        file = stored(Path(os.environ["XDG_STATE_HOME"]) / "quorate/proxy", b.address)
        assert file.stat().st_mode & 0o777 == 0o600
        first.kill()
        operator.do(f"service update web --to {c.address}")
        operator.do("service delete other")
        operator.cluster.kill()

        second = start(operator, "--admin", f"{HOST}:{admin}", "--timeout", "10m")
        second.says("serves the stored services")
        assert names(port) == {"b": 8} and is_listening(other)
        health = fetch(admin, "/health")
        assert health.status == 200 and b"stored services" in health.body and b"stored services" in fetch(admin, "/report").body
        assert b"quorate_proxy_serves_stored_services 1" in fetch(admin, "/metrics").body

        operator.cluster[0].start()
        until("the cluster's services", lambda: names(port) == {"c": 8} and not is_listening(other))
        until("its word", lambda: fetch(admin, "/health").body == b"ok\n")
        assert b"quorate_proxy_serves_stored_services 0" in fetch(admin, "/metrics").body
        stored(file.parent, c.address)


@pytest.mark.parametrize("is_cluster_up", [True, False])
def test_a_service_whose_change_is_refused_outlasts_a_restart(operator, folder, is_cluster_up):
    port, page = operator.web(Origin("a")), folder / "503.html"
    first = operator.proxy()
    assert names(port) == {"a": 8}
    operator.refuses(f"service update web --set rules.error_pages.503.file={page} --set rules.response_headers.X-Version=new", "refuses it")
    stored(Path(os.environ["XDG_STATE_HOME"]) / "quorate/proxy", "refused_revision")
    first.kill()
    if not is_cluster_up:
        operator.cluster.kill()

    second = start(operator)
    second.says(page.name)
    assert names(port) == {"a": 8} and "x-version" not in fetch(port).headers
    page.write_text("later")
    until("the change is in force", lambda: "x-version" in fetch(port).headers)


def test_a_restart_keeps_the_last_users_while_a_mistyped_file_of_users_is_refused(operator, folder):
    (folder / "users").write_text("ann:{SHA}5en6G6MezRroT3XKqkdPOmY/BfQ=\n")
    port = operator.web(Origin("a"), flags=f"--set rules.basic_auth.file={folder}/users")
    first = operator.proxy()
    first.wait_for_port(port)
    operator.refuses(f"service update web --set rules.basic_auth.file={folder}/mistyped", "refuses it")
    stored(Path(os.environ["XDG_STATE_HOME"]) / "quorate/proxy", "refused_revision")
    first.kill()
    start(operator).says("mistyped")
    assert [fetch(port, headers=headers).status for headers in ({}, {"Authorization": "Basic YW5uOnNlY3JldA=="})] == [401, 200]


def test_stored_services_are_not_for_another_cluster_a_takeover_or_when_damaged(operator, folder):
    port, flags = operator.web(Origin("a")), ("--state", folder / "kept", "--takeover", folder / "door")
    first = operator.proxy(*flags)
    file = stored(folder / "kept", "web")
    operator.cluster.kill()

    def fails(why: str, **environment: str) -> None:
        proxy = start(operator, *flags, "--timeout", "200ms", **environment)
        assert proxy.exit_status() != 0 and why in proxy.said(), proxy.said()

    fails("the running proxy goes on")
    assert names(port) == {"a": 8}
    first.kill()
    fails("cannot read the services", QUORATE_ENDPOINTS=f"{HOST}:{free_port()}")
    file.write_text(file.read_text().replace("web", "wet"))
    fails("damaged")


def test_only_a_folder_that_was_named_must_be_writable(operator, folder):
    port = operator.web(Origin("a"))
    (folder / "file").touch()
    operator.refuses(f"proxy --state {folder}/file/state", "name a folder that this user may write")
    proxy = start(operator, STATE_DIRECTORY=f"{folder}/file/state")
    proxy.says("cannot store the services")
    proxy.wait_for_port(port)
    assert names(port) == {"a": 8}
    (folder / "file").unlink()
    stored(folder / "file/state", "web")
