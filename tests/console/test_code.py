"""A workflow that is code, in the console."""

from __future__ import annotations

import quorate
from playwright.sync_api import expect
from workflows.test_code import Builds, parked


def test_builds_commands_and_a_replay_that_differs_are_shown(cluster, folder, visit):
    builds = Builds(cluster, quorate.Client(cluster.endpoints), folder, "shown")
    builds.start("old")
    handle = builds.waiting()
    builds.start("differs")
    tab = visit(f"{cluster[0].url}/console/#/workflows?machine=shown")
    expect(tab.card("Builds").get_by_role("listitem").filter(has_text="old")).to_contain_text("needed")
    tab.audit()

    tab.link(handle.name).click()
    expect(tab.card("Graph")).to_contain_text("signal go")
    tab.card("Timeline").get_by_role("button", name="first").click()
    expect(tab.card("State first")).to_contain_text('"old"')
    tab.audit()

    handle.stop()
    handle = builds.waiting()
    cluster[0].quorate("workflow", "stop", f"shown:{handle.name}")
    tab = visit(f"{cluster[0].url}/console/#/workflows?machine=shown")
    expect(tab.card("Builds").get_by_role("listitem").filter(has_text="old")).to_contain_text("can go")

    builds.start("buggy")
    handle = builds.waiting()
    handle.signal("go")
    parked(handle)
    builds.start("fits")
    tab = visit(f"{cluster[0].url}/console/#/workflows?execution=shown:{handle.name}")
    expect(tab.page.get_by_role("alert")).to_contain_text("KeyError")
    expect(tab.button("Skip")).to_have_count(0)
    tab.button("Redrive").click()
    tab.page.get_by_label("With the build").fill("fits")
    tab.page.get_by_role("dialog").get_by_role("button", name="Redrive").click()
    assert handle.result(30) == ["buggy", "fits"]


def test_an_execution_says_that_its_code_has_no_worker(cluster, folder, visit):
    builds = Builds(cluster, quorate.Client(cluster.endpoints), folder, "lonely")
    worker = builds.start("old")
    tab = visit(f"{cluster[0].url}/console/#/workflows?execution=lonely:{builds.waiting().name}")
    worker.kill()
    tab.shows("No worker has registered for lonely since")
    builds.start("old")
    expect(tab.page.get_by_role("main")).not_to_contain_text("No worker")
