"""The page of services, with a real proxy and real targets."""

from __future__ import annotations

import json
from concurrent.futures import ThreadPoolExecutor

import pytest
from playwright.sync_api import expect
from proxy.harness import Origin, Response, fetch
from proxy.test_live import register
from proxy.test_services import load
from rig import HOST, free_port, until

#: Opens an address or clicks a text, and returns the milliseconds until a row with two texts is painted. Playwright's own search would
#: take longer than the page.
MEASURE = """async ([step, name, text]) => {
    const all = (selector) => [...document.querySelectorAll(selector)];
    const frame = () => new Promise(requestAnimationFrame);
    const isShown = () => all("tr, .ways ol li").some(({ textContent }) => textContent.includes(name) && textContent.includes(text));
    if (isShown()) throw new Error(`${name} is there already`);
    const began = performance.now();
    if (step.startsWith("#")) location.hash = step;
    else all("a, button").find(({ textContent }) => textContent.trim() === step).click();
    while (!isShown() && performance.now() - began < 30_000) await frame();
    await frame();
    return Math.round(performance.now() - began);
}"""


def test_a_service_leads_from_its_port_to_a_bad_canary_and_each_action_works(operator, visit):
    tab = visit(f"{operator.cluster[0].url}/console/")
    tab.go("Services")
    tab.shows("There are no services")
    tab.shows("No proxy runs")
    good, canary, dead = Origin("good"), operator.enter_context(Origin("canary", lambda _: Response(500))), f"{HOST}:{free_port()}"
    operator.web(good, flags="--health tcp --set outliers.errors=0")
    operator.do(f"target add web {dead}")
    port = free_port()
    routes = 'routes = [{ path = "/none", headers = { x-mark = "<b>bold</b>" }, to = "web" }, { to = "web" }]'
    ruled = '{ host = ["a.test", "b.test"], methods = ["GET"], pattern = "^/old$", rules.redirect = "/" }, '
    routes = routes.replace("[", f"[{ruled}", 1) + "\nrules.response_headers = { Server = false }"
    operator.do("service create front --file -", text=f'listen = "{HOST}:{port}"\n{routes}')
    operator.proxy()
    expect(tab.row("web")).to_contain_text("1 up 1 down")
    expect(tab.card("Proxies")).to_contain_text("well")
    tab.audit()
    tab.link("1 with trouble").click()
    expect(tab.card("Services").get_by_role("rowheader")).to_have_text(["web a target fails"])
    tab.page.get_by_label("Trouble").select_option("")
    tab.page.get_by_label("Search").fill(str(port))
    expect(tab.card("Services").get_by_role("rowheader")).to_have_text(["front"])
    tab.link("front").click()
    expect(tab.card("Ports and routes")).to_contain_text("/none, x-mark: <b>bold</b>")
    expect(tab.card("Ports and routes")).to_contain_text("GET, a.test or b.test, ~ ^/old$ the proxy answersredirect /")
    expect(tab.card("Rules for every request")).to_contain_text("response_headers Server: (removed)")
    tab.link("web").click()
    expect(tab.card("Ports and routes")).to_contain_text(f"{port}http, of front")
    expect(tab.row(dead)).to_contain_text("its health check fails")
    expect(tab.card("Events")).to_contain_text(f"target {dead} of service web is down")

    tab.page.route("**/live", lambda route: route.fulfill(json={**route.fetch().json(), "seconds": 0}))
    expect(tab.card("Targets")).to_contain_text("Measuring…")
    tab.page.unroute_all(behavior="wait")
    expect(tab.card("Targets")).not_to_contain_text("Measuring…")

    with tab.asked("Set weights") as dialog:
        dialog.get_by_label("New group").fill("canary")
        dialog.get_by_label("Its weight").fill("100")
    with tab.asked("Add") as dialog:
        dialog.get_by_label("Address").fill(canary.address)
        dialog.get_by_label("Group").fill("canary")
    with load(port):
        expect(tab.card("Experiment").get_by_role("row").filter(has_text="worse")).to_contain_text("canary")
        expect(tab.row(canary.address)).to_contain_text("100 %")
        expect(tab.row(canary.address).get_by_role("button", name="Remove")).to_be_in_viewport(ratio=1)
        expect(tab.row(good.address)).to_contain_text(" ms")
    tab.audit()

    tab.do("Drain", tab.row(canary.address))
    expect(tab.row(canary.address)).to_contain_text("draining")
    assert {fetch(port).status for _ in range(20)} == {200}
    tab.do("Undrain", tab.row(canary.address))
    with tab.asked("Edit", tab.row(good.address)) as dialog:
        dialog.get_by_label("Weight").fill("7")
        dialog.get_by_label("Most requests").fill("8")
    tab.excuse("412")
    with tab.asked("Remove", tab.row(dead), refusal="Read it again"):
        operator.do(f"target update web {dead} --weight 3")
    expect(tab.row(dead).get_by_role("cell").nth(1)).to_have_text("3")
    tab.do("Remove", tab.row(dead))
    stored = {address: (target["weight"], target.get("connections_max"), target["draining"]) for address, target in operator.targets().items()}
    assert stored == {good.address: (7, 8, False), canary.address: (1, None, False)}


def test_without_any_report_a_rate_is_unknown_and_not_zero(operator, visit):
    operator.do(f"service create web --to {HOST}:{free_port()}")
    register(operator, "gone", f"{HOST}:{free_port()}")
    until("two samples", lambda: operator.api("GET /v1/live-services")[1]["seconds"] > 0)
    tab = visit(f"{operator.cluster[0].url}/console/#/services")
    expect(tab.row("gone")).to_contain_text("no report")
    expect(tab.row("web").get_by_role("cell").nth(2)).to_have_text("–")


def test_a_user_with_few_rights_is_told_what_is_missing(operator, visit):
    [node] = operator.cluster
    target = f"{HOST}:{free_port()}"
    operator.do(f"service create web --to {target}")
    operator.cluster.enable_auth()
    for command in (
        "role create web", "role grant-permission web read quorate/services/web/ --prefix", "user create ann:secret", "user grant-role ann web",
        "role grant-permission web readwrite quorate/services/web/targets/ --prefix",
    ):
        node.quorate(*command.split())
    tab = visit(f"{node.url}/console/#/services")
    tab.log_in("ann", "secret")
    tab.shows("You may not list all services")
    tab.link("web").click()
    tab.shows("Health and figures need the permission to read the prefix quorate/proxies/")
    tab.button("Set weights").click(force=True)
    tab.shows("You need the permission to write quorate/services/web/settings")
    tab.do("Drain", tab.row(target))
    expect(tab.row(target)).to_contain_text("draining")
    tab.audit()
    node.quorate("role", "grant-permission", "web", "read", "quorate/services/", "--prefix")
    tab.page.goto(f"{node.url}/console/#/services")
    tab.page.reload()
    expect(tab.row("web")).to_be_visible()
    tab.shows("Health and figures need")


@pytest.mark.long
@pytest.mark.quiet
def test_a_thousand_services_are_usable_within_a_second(operator, visit):
    [node] = operator.cluster
    origins = [operator.enter_context(Origin()) for _ in range(3)]
    names, port = [f"shop-{number:03}" for number in range(999)], free_port()
    keys = {f"{name}/settings": "{}" for name in names} | {f"{name}/targets/{origin.address}": "{}" for name in names for origin in origins}
    keys["front/settings"] = json.dumps({"listen": f"{HOST}:{port}", "routes": [{"path": f"/{name}", "to": name} for name in names]})
    with ThreadPoolExecutor(8) as pool:
        list(pool.map(lambda key: node.do(f"PUT /v1/kv/quorate/services/{key}", keys[key]), keys))
        operator.proxy()
        assert set(pool.map(lambda name: fetch(port, f"/{name}").status, names * 3)) == {200}
    until("the proxy is listed", lambda: node.do("GET /v1/proxies").json()["proxies"])

    tab = visit(f"{node.url}/console/#/locks")
    tab.shows("No lock is held")
    target = origins[0].address
    took_ms = {
        "the list, with states": tab.page.evaluate(MEASURE, ["Services", "shop-098", "3 up"]),
        "the next page": tab.page.evaluate(MEASURE, ["Next", "shop-198", "3 up"]),
        "a search": tab.page.evaluate(MEASURE, ["#/services?search=998", "shop-998", "3 up"]),
        "one service": tab.page.evaluate(MEASURE, ["shop-998", target, "up"]),
        "a service with 999 routes": tab.page.evaluate(MEASURE, ["#/services?name=front", "/shop-997", "shop-997"]),
    }
    for _ in range(9):
        visit(f"{node.url}/console/#/services").page.get_by_text("shop-098").wait_for()
    tab.page.bring_to_front()  # Chromium paints a hidden tab once a second
    took_ms["the list, beside nine tabs"] = tab.page.evaluate(MEASURE, ["All services", "shop-098", "3 up"])
    print(took_ms)
    assert max(took_ms.values()) < 1000, took_ms


def test_a_service_shows_its_leader_and_its_warnings(operator, visit):
    leader, standby = Origin("a"), Origin("b")
    operator.web(leader, standby, flags="--election primary --sticky client")
    operator.proxy()
    tab = visit(f"{operator.cluster[0].url}/console/#/services?name=web")
    tab.shows("nobody leads the election primary")
    tab.shows("services.web.sticky")
    operator.background(f"elect primary {leader.address}")
    tab.shows("leads with fence")
    tab.shows("standby")


def test_a_rollout_shows_its_steps_as_they_happen_and_can_be_aborted(operator, visit):
    port = operator.web(Origin("old"), flags="--group default=100 --group v2=0")
    operator.do(f"target add web {operator.enter_context(Origin('new')).address} --group v2")
    operator.proxy()
    tab = visit(f"{operator.cluster[0].url}/console/#/services?name=web")
    expect(tab.card("Experiment")).to_contain_text("v2")
    operator.do("rollout start web v2 --steps 10,50 --detach")
    card = tab.card("Rollout")
    present = card.locator("[aria-current=step]")
    expect(present).to_contain_text("10 %too few requests")
    expect(card.get_by_role("row").filter(has_text="100 %")).to_contain_text("not reached")
    tab.audit()
    tab.do("Abort", card)
    expect(card).to_contain_text("went back")
    expect(card).to_contain_text("it was aborted in the console")

    operator.do("rollout start web v2 --steps 50 --step-time 1s --rule-out 10 --latency-margin 1m --detach")
    with load(port):
        expect(card.get_by_text("done", exact=True)).to_be_visible()
    expect(card.get_by_role("row").filter(has_text="50 %")).to_contain_text("v2 has ")
    card.get_by_role("link").click()
    tab.shows("Shift all")
