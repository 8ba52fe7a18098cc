"""The page of events."""

from __future__ import annotations

from playwright.sync_api import expect


def test_events_arrive_and_are_filtered_and_paused(node, visit):
    def create(name):
        node.quorate("keyspace", "create", name, "--prefix", f"{name}/", "--replication", "local")

    tab = visit(f"{node.url}/console/#/events")
    create("orders")
    expect(tab.card("Live")).to_contain_text("orders")
    tab.audit()

    tab.button("Pause").click()
    create("prices")
    with tab.page.expect_response(lambda response: "/v1/events" in response.url):
        pass
    expect(tab.card("Paused")).not_to_contain_text("prices")
    tab.button("Resume").click()
    expect(tab.card("Live")).to_contain_text("prices")

    tab.page.get_by_label("Keyspace").fill("orders")
    tab.page.get_by_label("Kind").select_option("keyspace")
    tab.page.get_by_label("Node").select_option("1")
    tab.page.get_by_label("Time").select_option("1h")
    expect(tab.card("Live")).to_contain_text("orders")
    expect(tab.card("Live")).not_to_contain_text("prices")
    tab.page.get_by_label("Severity").select_option("error")
    tab.shows("No event matches")

    tab.page.reload()
    expect(tab.page.get_by_label("Keyspace")).to_have_value("orders")
    tab.link("Clear filters").click()
    expect(tab.card("Live")).to_contain_text("prices")
