"""Links lead somewhere, the index has every page, and the pages that list commands, settings and messages have those of the program."""

import re
from pathlib import Path

import pytest
from rig import ROOT, run

from .pages import OTHER_PAGES, PAGES, name_of

DOCS = ROOT / "docs"


def anchors(page):
    titles = re.findall(r"^#+ (.+)$", page.read_text(), re.MULTILINE)
    return {re.sub(r"[^\w -]", "", title.lower()).replace(" ", "-") for title in titles}


@pytest.mark.parametrize("page", PAGES + OTHER_PAGES, ids=name_of)
def test_links_lead_somewhere(page):
    def exists(target):
        name, _, heading = target.partition("#")
        path = page.parent / name if name else page
        return path.exists() and (not heading or heading in anchors(path))

    assert [target for target in re.findall(r"\]\(((?!https?:)[^)]+)\)", page.read_text()) if not exists(target)] == []


def test_the_index_has_every_page():
    index = (DOCS / "README.md").read_text()
    assert [page for page in DOCS.glob("*/*.md") if f"]({page.relative_to(DOCS)})" not in index] == []


def test_the_reference_has_every_command(binary):
    page = (DOCS / "reference/command-line.md").read_text()
    listed = run(binary, "--help").split("Usage:", 1)[1].split("\nOptions", 1)[0]
    names = set(re.findall(r"^  ([\w-]+) ", listed, re.MULTILINE)) - {"help"}
    assert {"put", "serve"} <= names
    assert {name for name in names if f"`quorate {name}" not in page} == set()


def test_the_reference_has_every_setting(binary):
    page = (DOCS / "reference/settings.md").read_text()
    names = re.findall(r"^  (\w+) = ", run(binary, "serve", "--help"), re.MULTILINE)
    assert names
    assert [name for name in names if not re.search(rf"[`.]{name}`", page)] == []


def test_the_program_has_every_message_of_the_troubleshooting_page(binary):
    program = Path(binary).read_bytes()

    def is_in_program(message):
        # Drop the prefix, which the program adds. Look only for the long fixed parts, because the compiler may split short strings.
        text = re.sub(r"^(etcdserver|quorate): (mvcc: )?", "", message)
        return all(part.strip().encode() in program for part in text.split("…") if len(part) > 16)

    messages = re.findall(r"^\| `([^`]+)` \|", (DOCS / "operate/troubleshooting.md").read_text(), re.MULTILINE)
    assert messages
    assert [message for message in messages if not is_in_program(message)] == []
