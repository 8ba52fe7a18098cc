"""Sites and services are created, edited, charted and deleted, with a real proxy and real targets."""

from __future__ import annotations

import json
import re

from playwright.sync_api import expect
from proxy.harness import Origin, Response, fetch
from proxy.test_services import load
from rig import HOST, free_port, until

from .tab import Tab

HASH = "$2b$04$qUng2U4bDSM4wN7T5bxAyONTEVfbxztRhY2Zsdq0qhafExWpQ0CCK"


def fill(tab: Tab, **fields: str) -> None:
    for label, text in fields.items():
        tab.page.get_by_role("textbox", name=label.replace("_", " ")).fill(text)


def is_valid(tab: Tab) -> None:
    expect(tab.page.get_by_text("valid", exact=True)).to_be_visible()


def is_refused(tab: Tab, why: str) -> None:
    expect(tab.page.get_by_role("alert")).to_contain_text(why)


def answer(port: int, host: str) -> bytes | None:
    try:
        return fetch(port, headers={"Host": host}).body
    except ConnectionError:
        return None


def test_a_site_is_checked_while_it_is_typed_then_served_charted_and_deleted(operator, visit):
    port = free_port()
    blog = operator.enter_context(Origin("blog"))
    broken = operator.enter_context(Origin("broken", lambda _: Response(500)))
    operator.do(f"service create shop --hosts shop.test --listen {HOST}:{port} --to {blog.address}")
    operator.proxy()
    tab = visit(f"{operator.cluster[0].url}/console/#/services")
    tab.excuse("400|404|409|412")
    tab.button("New site").click()
    tab.shows("You need to give the site a name")
    fill(tab, Name="shop", Hosts="<b>blog</b>", Listen=f"{HOST}:{port}", Targets=blog.address)
    is_refused(tab, "exists already")
    fill(tab, Name="blog")
    is_refused(tab, '"<b>blog</b>" is not a host')
    fill(tab, Hosts="shop.test")
    is_refused(tab, "shop.test")
    fill(tab, Hosts="blog.test, www.blog.test *.blog.test", Other_settings="{")
    is_refused(tab, "no JSON")
    fill(tab, Other_settings='{"policy": "hash"}')
    is_refused(tab, "has a field")
    fill(tab, Other_settings='{"sticky": "client"}')
    is_valid(tab)
    tab.shows("services.blog.sticky")
    tab.audit()
    assert operator.api("GET /v1/services/blog")[0] == 404
    fill(tab, Other_settings='{"outliers": {"errors": 0}}')
    tab.do("Create")
    expect(tab.card("Ports and routes")).to_contain_text("www.blog.test")
    until("the proxy serves the site", lambda: answer(port, "www.blog.test") == b"blog")

    def figure(title: str):
        return tab.card(title).locator("b")

    expect(figure("Requests")).to_be_visible()
    operator.do(f"target add blog {broken.address}")
    tab.button("Edit").first.click()
    fill(tab, Hosts=f"blog.test, www.blog.test, {HOST}")
    tab.do("Save")
    with load(port):
        for title in ("Requests", "Errors", "Latency, p50", "Latency, p99"):
            expect(figure(title)).to_have_text(re.compile("[1-9]"))
        tab.audit()

    tab.link("All services").click()
    tab.page.get_by_label("Search").fill("www.")
    expect(tab.card("Services").get_by_role("rowheader")).to_have_count(1)
    expect(tab.row("blog")).to_contain_text("blog.test, www.blog.test and 1 more")
    tab.link("blog").click()
    tab.do("Delete")
    expect(tab.card("Services").get_by_role("rowheader")).to_have_text(["shop"])
    until("the proxy drops the site", lambda: answer(port, "blog.test") != b"blog")


def test_a_service_is_created_with_the_keyboard(operator, visit):
    port, origin = free_port(), operator.enter_context(Origin("db"))
    operator.proxy()
    tab = visit(f"{operator.cluster[0].url}/console/#/services")
    tab.excuse("400|412")
    tab.button("New service").press("Enter")
    tab.page.get_by_label("Name").focus()
    for text in ("web", f"{HOST}:{port}", origin.address, "TCP", "Least", "/ready"):
        tab.page.keyboard.type(text)
        tab.page.keyboard.press("Tab")
    is_valid(tab)
    tab.button("Create").press("Enter")
    tab.page.get_by_role("dialog").get_by_role("button", name="Create").press("Enter")
    expect(tab.row(origin.address)).to_contain_text("up")
    settings = operator.api("GET /v1/services/web")[1]["settings"]
    assert (settings["protocol"], settings["policy"], settings["health"]["path"]) == ("tcp", "least-connections", "/ready")
    assert fetch(port).body == b"db"


def test_an_edit_keeps_what_it_does_not_change_and_overwrites_no_other_change(operator, visit):
    kept, removed, added, late, leased = (f"{HOST}:{free_port()}" for _ in range(5))
    operator.do(f"service create next --to {kept}")
    rules = {
        "basic_auth": {"users": {"ann": HASH}}, "request_headers": {"X-Origin": "s3cret"}, "mirror": {"to": "next"}, "deny": ["10.0.0.0/8"],
    }
    routes = [{"query": {"v": "<i>2</i>", "token": "s3cret"}, "split": {"web": 3, "next": 1}}]
    service = {"hosts": "web.test", "rules": rules, "routes": routes, "health": {"path": "/up", "rise": 5}}
    assert operator.api("PUT /v1/services/web", service | {"targets": [{"address": kept, "weight": 7}, removed]})[0] == 200
    operator.background(f"target register web {leased}")
    until("the target registers", lambda: leased in operator.targets())
    before, registered = operator.api("GET /v1/services/web")[1]["settings"], operator.targets()[leased]

    tab = visit(f"{operator.cluster[0].url}/console/#/services?name=web")
    tab.excuse("412")
    for text in ("on the proxies’ ports", "?v=<i>2</i>", "25 % next", "mirror to next", "users ann", "X-Origin: (hidden)"):
        tab.shows(text)
    assert not re.search(r"s3cret|\$2y", tab.page.content())
    tab.button("Edit").first.click()
    expect(tab.page.get_by_role("textbox", name="Targets")).to_have_value("\n".join(sorted([kept, removed])))
    fill(tab, Targets=f"{kept}\n{leased}")
    is_refused(tab, "has registered itself")
    others = json.loads(tab.page.get_by_role("textbox", name="Other settings").input_value())
    del others["rules"]["deny"], before["rules"]["deny"]
    fill(tab, Targets=f"{kept}\n{added}", Health_path="/ready", Other_settings=json.dumps(others))
    with tab.asked("Save") as dialog:
        expect(dialog.get_by_role("insertion").filter(has_text="/ready")).to_be_visible()
        operator.do(f"target drain web {kept}")
        operator.do(f"target add web {late}")
    before["health"]["path"] = "/ready"
    assert operator.api("GET /v1/services/web")[1]["settings"] == before
    targets = operator.targets()
    assert set(targets) == {kept, added, late, leased}
    assert (targets[kept]["weight"], targets[kept]["draining"], targets[leased]) == (7, True, registered)

    expect(tab.row(added)).to_be_visible()
    tab.button("Edit").first.click()
    fill(tab, Hosts="mine.test")
    with tab.asked("Save", refusal="Read it again"):
        operator.do("service update web --set retries=1")
    expect(tab.card("Changed meanwhile")).to_contain_text('"retries": 1')
    expect(tab.page.get_by_label("Hosts")).to_have_value("mine.test")
    tab.audit()
    tab.button("Discard my edit").click()
    expect(tab.page.get_by_label("Hosts")).to_have_value("web.test")
    is_valid(tab)


def test_the_editor_names_the_permission_that_is_missing(operator, visit):
    [node] = operator.cluster
    operator.do(f"service create web --listen {HOST}:{free_port()} --to {HOST}:{free_port()}")
    operator.cluster.enable_auth()
    for command in (
        "role create web", "role grant-permission web read quorate/services/web/ --prefix", "user create ann:secret", "user grant-role ann web",
        "role grant-permission web readwrite quorate/services/web/settings",
    ):
        node.quorate(*command.split())
    tab = visit(f"{node.url}/console/#/services?new=service")
    tab.excuse("412")
    tab.log_in("ann", "secret")
    fill(tab, Name="other")
    tab.shows("You need the permission to read the prefix quorate/services/other/")
    tab.link("All services").click()
    tab.link("web").click()
    tab.button("Delete").click(force=True)
    tab.shows("You need the permission to write the prefix quorate/services/web/")
    tab.button("Edit").first.click()
    targets = tab.page.get_by_role("textbox", name="Targets").input_value()
    fill(tab, Targets="")
    tab.shows(f"You need the permission to write quorate/services/web/targets/{targets}")
    fill(tab, Targets=targets)
    tab.page.get_by_label("Policy").select_option("random")
    tab.do("Save")
    expect(tab.card("Ports and routes")).to_contain_text("random")
