"""The page of keys."""

from __future__ import annotations

import base64
import json

import pytest
from playwright.sync_api import expect
from rig import b64, until

#: Playwright keeps every tab visible, so this tells the page what a browser would.
SET_HIDDEN = """(value) => {
    Object.defineProperty(document, "hidden", { value, configurable: true });
    document.dispatchEvent(new Event("visibilitychange"));
}"""


def put(node, key, value, **more):
    node.call("kv/put", key=b64(key), value=b64(value), **more)


def stored(node, key):
    return [base64.b64decode(row.get("value", "")) for row in node.call("kv/range", key=b64(key)).get("kvs", [])]


def edit(tab, text):
    tab.button("Edit").click()
    tab.page.get_by_role("textbox", name="Value").fill(text)


def test_a_key_is_created_edited_and_deleted_without_losing_the_change_of_another(node, visit):
    tab = visit(f"{node.url}/console/#/keys")
    tab.shows("No keys here yet")
    for refusal in ("", "exists already"):
        with tab.asked("Create", refusal=refusal) as dialog:
            dialog.get_by_label("Key").fill("app/config")
            dialog.get_by_label("Value").fill(f"a = 1\nb = 2{refusal}")
    assert stored(node, "app/config") == [b"a = 1\nb = 2"]

    edit(tab, "a = 1\nb = 3")
    with tab.asked("Save") as dialog:
        expect(dialog.locator("del, ins")).to_have_text(["b = 2", "b = 3"])
    expect(tab.card("History").locator("del, ins")).to_have_text(["b = 2", "b = 3"])

    edit(tab, "mine")
    put(node, "app/config", "theirs")
    tab.do("Save", refusal="the key has changed")
    assert stored(node, "app/config") == [b"theirs"]
    tab.shows("Somebody has changed the key")
    tab.audit()
    tab.button("Let my text replace that change").click()
    tab.do("Save")
    assert stored(node, "app/config") == [b"mine"]

    expect(tab.card("app/config")).to_contain_text("Version4")
    with tab.asked("Delete", refusal="the key has changed"):
        put(node, "app/config", "again")
        expect(tab.card("app/config")).to_contain_text("again")
    tab.do("Delete")
    tab.shows("This key does not exist")
    expect(tab.card("History")).to_contain_text("deleted")
    assert stored(node, "app/config") == []


def test_the_tree_is_browsed_paged_and_searched_across_keyspaces(node, visit):
    node.quorate("keyspace", "create", "orders", "--prefix", "/orders/", "--replication", "local")
    node.do("POST /v1/txn", {"then": [f"put /orders/{number:03} paid" for number in range(120)]})
    put(node, "/app/Needle:1", "x")
    tab = visit(f"{node.url}/console/#/keys")
    keys = tab.card("List of keys")
    expect(keys).to_contain_text("121 keys")
    keys.get_by_role("link", name="/", exact=True).click()
    tab.link("orders/ keyspace orders").click()
    expect(keys.get_by_role("listitem")).to_have_count(100)
    tab.button("Next").click()
    expect(keys.get_by_role("listitem")).to_have_count(20)
    tab.link("119").click()
    expect(tab.card("/orders/119")).to_contain_text("paid")
    tab.button("Previous").click()
    expect(keys.get_by_role("listitem")).to_have_count(100)

    tab.link("All keys").click()
    tab.page.get_by_label("Delimiter").select_option(":")
    expect(keys.get_by_role("listitem").first).to_have_text("/app/Needle:")
    tab.page.get_by_label("Search").fill("needle")
    expect(keys.get_by_role("listitem")).to_have_text(["/app/Needle:11 B"])


@pytest.mark.parametrize("first", ['{\r\n"a": "C:\\\\x41",\r\n', '{\r\n"a": "\u200d\\\\",\n'], ids=["CRLF", "escaped"])
def test_backslashes_are_stored_as_they_are_typed(node, visit, first):
    put(node, "paths", first)
    tab = visit(f"{node.url}/console/#/keys")
    tab.link("paths").click()
    tab.button("Edit").click()
    tab.page.keyboard.press("Control+End")
    tab.page.keyboard.type('"b": "D:\\\\data"\n}')
    tab.do("Save")
    assert stored(node, "paths") == [f'{first}"b": "D:\\\\data"{first[-2:].strip(",")}}}'.encode()]


def test_markup_stays_text_and_bytes_and_large_numbers_stay_exact(node, visit):
    markup, lease = "<img src=x onerror=alert(1)>", 2**63 - 3
    node.call("lease/grant", ID=str(lease), TTL=3600)
    put(node, markup, markup, lease=str(lease))
    put(node, b"\xff\x00\\ \xe2\x80\xae\xc3\xa4", b"\x80\r\n\\x41")
    put(node, "..", "dots")
    tab = visit(f"{node.url}/console/#/keys")

    tab.link(markup).click()
    expect(tab.card(markup).locator("pre")).to_have_text(markup)
    expect(tab.card(markup)).to_contain_text(f"{lease:x}")
    edit(tab, "new")
    tab.do("Save")
    assert node.call("kv/range", key=b64(markup))["kvs"][0]["lease"] == str(lease)

    tab.link(r"\xff\x00\\ \xe2\x80\xaeä").click()
    expect(tab.card("History")).to_contain_text("created")
    tab.button("Edit").click()
    tab.page.keyboard.press("Control+End")
    tab.page.keyboard.type(r"\xfe")
    tab.do("Save")
    assert stored(node, b"\xff\x00\\ \xe2\x80\xae\xc3\xa4") == [b"\x80\r\n\\x41\xfe"]

    tab.link("..").click()
    expect(tab.card("..")).to_contain_text("dots")


def test_a_keyspace_that_cannot_compare_is_written_after_a_warning(node, visit):
    node.quorate("keyspace", "create", "seen", "--prefix", "seen/", "--replication", "gossip", "--nodes", 1)
    put(node, "seen/a", "1")
    tab, held = visit(f"{node.url}/console/#/leases"), []
    tab.page.route("**/v1/keyspaces", lambda route: held.append(route))
    tab.page.goto(f"{node.url}/console/#/keys?prefix=seen/&key=seen/a")
    tab.button("Follow changes").click()
    expect(tab.card("List of keys").get_by_title("a", exact=True)).to_be_visible()
    expect(tab.card("seen/a")).to_have_count(0)  # it would ask for a history, which this keyspace lacks
    tab.page.unroute("**/v1/keyspaces")
    expect(tab.card("Changes")).to_contain_text("following in seen")
    edit(tab, "2")
    with tab.asked("Save") as dialog:
        expect(dialog).to_contain_text("cannot compare revisions")
    revision = node.call("kv/range", key=b64("seen/a"))["kvs"][0]["mod_revision"]
    expect(tab.card("Changes")).to_contain_text(revision)
    expect(tab.card("seen/a")).to_contain_text(revision)


def test_ten_tabs_share_one_stream_which_is_closed_while_its_tab_is_hidden(node, visit):
    def streams():
        return node.metric("etcd_debugging_mvcc_watch_stream_total")

    idle, tabs = streams(), []
    for _ in range(10):
        tabs.append(visit(f"{node.url}/console/#/keys"))
        tabs[-1].button("Follow changes").click()
        expect(tabs[-1].card("Changes")).to_contain_text("following")
    put(node, "first", "1")
    for tab in tabs:
        expect(tab.card("List of keys")).to_contain_text("first")
    expect(tabs[-1].card("Changes")).to_contain_text("first")
    until("one stream is left", lambda: streams() == idle + 1)

    tabs[-1].page.evaluate(SET_HIDDEN, True)
    until("no stream is left", lambda: streams() == idle)
    put(node, "second", "2")
    tabs[-1].page.evaluate(SET_HIDDEN, False)
    expect(tabs[-1].card("Changes").get_by_role("link")).to_have_text(["second", "first"])


def test_an_old_revision_is_restored_also_after_a_deletion(node, visit):
    for value in ("good", "bad"):
        put(node, "flag", value)
    node.call("kv/deleterange", key=b64("flag"))
    tab = visit(f"{node.url}/console/#/keys?key=flag")
    oldest = tab.card("History").locator("details").last
    oldest.locator("summary").click()
    with tab.asked("Restore", oldest, refusal="exists already"):
        tab.page.evaluate(SET_HIDDEN, True)  # so the page does not see the next change
        put(node, "flag", "theirs")
    tab.page.evaluate(SET_HIDDEN, False)
    expect(tab.card("History").locator("details")).to_have_count(4)
    with tab.asked("Restore", oldest, refusal="has changed since") as dialog:
        expect(dialog.locator("del, ins")).to_have_text(["theirs", "good"])
        put(node, "flag", "newer")
        expect(tab.card("History").locator("details")).to_have_count(5)
    with tab.asked("Restore", oldest) as dialog:
        expect(dialog.locator("del, ins")).to_have_text(["newer", "good"])
    assert stored(node, "flag") == [b"good"]


def test_a_prefix_is_exported_and_imported_after_a_preview(node, visit, folder):
    for key, value in {"app/a": "one", b"app/\xff": b"\x80", "other": "x"}.items():
        put(node, key, value)
    tab, file = visit(f"{node.url}/console/#/keys?prefix=app/"), folder / "keys.json"
    tab.button("Files").click()
    with tab.page.expect_download() as download:
        tab.do("Export")
    download.value.save_as(file)
    exported = node.quorate("key", "export", "app/")
    assert json.loads(file.read_text()) == json.loads(exported)

    put(node, "app/a", "two")
    put(node, "app/new", "x")
    node.call("kv/deleterange", key=b64(b"app/\xff"))
    files, chooser = tab.card("Files"), tab.page.get_by_label("File to import")
    chooser.set_input_files(file)
    expect(files).to_contain_text("1 to create, 1 to change, 0 to delete")
    files.get_by_role("checkbox").check()
    files.get_by_text("app/a", exact=True).click()
    expect(files.locator("del, ins")).to_have_text(["two", "one"])
    tab.audit()
    put(node, "app/new", "theirs")
    tab.do("Import", refusal="changed since the preview")
    assert stored(node, "app/a") == [b"two"]

    file.write_text('{"keys": [{"key": "a", "value": 1}]}')
    chooser.set_input_files(file)
    expect(files).to_contain_text("must be one text")
    file.write_text(exported, encoding="utf-16")
    chooser.set_input_files(file)
    tab.do("Import")
    assert node.quorate("key", "export", "app/") == exported
    assert stored(node, "other") == [b"x"]
