"""Draws JSONata expressions from grammar.txt, and inputs for them."""

from __future__ import annotations

import re
from pathlib import Path
from random import Random
from typing import Any

HOLE = re.compile("§(.)")
# The kinds whose forms contain each other.
RECURSIVE = "snbaoxNSR"
DEPTH_MAX = 3
# How often a hole gets a value of any kind, so that errors and missing values are compared too.
MISFIT_SHARE = 0.04


def read_grammar() -> dict[str, list[str]]:
    sections = (Path(__file__).parent / "grammar.txt").read_text().split("\n== ")[1:]
    return {section[0]: re.split(" ¦ |\n", section[1:].strip()) for section in sections}


FORMS = read_grammar()
LEAVES = {kind: [form for form in forms if not re.search(f"§[{RECURSIVE}]", form)] for kind, forms in FORMS.items()}


def fill(random: Random, form: str, depth: int) -> str:
    """An expression of this form, whose holes are filled at most `depth` levels deep."""

    def draw(hole: re.Match[str]) -> str:
        is_misfit = hole[1] in RECURSIVE and random.random() < MISFIT_SHARE
        forms = (FORMS if depth > 1 else LEAVES)["x" if is_misfit else hole[1]]
        part = fill(random, random.choice(forms), depth - 1)
        # At the start of a path, a string would be the name of a field.
        return f"({part})" if is_misfit and not part.startswith("$") else part

    return HOLE.sub(draw, form).replace("¤", "$states.input")


def bindings(random: Random) -> dict[str, Any]:
    def some(*values: Any) -> list[Any]:
        return random.choices(values, k=random.randrange(4))

    def row(index: int) -> dict[str, Any]:
        parts = [{"price": price} for price in some(1, 2.5, 19.99, 100)]
        tags = {"tags": some("x", "y", "z")} if random.random() < 0.7 else {}
        return {"id": f"row-{index}", "n": random.randrange(-2, 9), "kind": random.choice("ab"), "parts": parts, **tags}

    data = {
        "name": random.choice(["orders", "Ada Lovelace", "x"]),
        "text": random.choice(["The quick brown fox", "a,b,,c", " padded ", "café №5", ""]),
        "url": random.choice(["https://example.com/a b?q=100%25&r=é#top", "s3://bucket/a/b.csv"]),
        "email": random.choice(["first.last@example.com", "nobody"]),
        "key": random.choice(["in/2024-02-29/report.final.pdf", "photo+1.JPG"]),
        "at": random.choice(["2025-03-09T07:05:01.250Z", "1999-12-31T23:59:59+01:00"]),
        "millis": random.randrange(4_000_000_000_000),
        "count": random.randrange(20),
        "price": random.randrange(100_000) / 100,
        "ok": random.random() < 0.5,
        "nothing": None,
        "odd name": 7,
        "numbers": some(0, 1, 2, 3, 10, -4, 0.5) + some(1, 2),
        "tags": some("red", "Green", "blue", "", "10", "9"),
        "rows": [row(index) for index in range(random.randrange(1, 5))],
        "nested": some([1, 2], [], [[3], 4], ["a"]),
        "mixed": some(1, "1", None, True, {"n": 1}, [0]),
        "empty": [],
        "one": [5],
        "config": {"region": "eu-west-1", "n": 3, "off": None, "deep": {"list": some(1, 2), "on": True}},
    }
    context = {"Execution": {"Name": "run-1"}, "State": {"RetryCount": 0}}
    return {"states": {"input": data, "context": context}, "word": "total", "limit": 10}


def cases(seed: int, rounds: int) -> list[tuple[str, dict[str, Any]]]:
    """Each round has every form once at the top of an expression."""
    random = Random(seed)
    forms = [form for kind in RECURSIVE for form in FORMS[kind] if "§" in form]
    return [(fill(random, form, 1 + turn % DEPTH_MAX), bindings(random)) for turn in range(rounds) for form in forms]
