"""What an app knows without a cluster: its data, the mistakes in its functions, and its build."""

from __future__ import annotations

import dataclasses
import datetime
import os
import pathlib
import subprocess
import sys
import tempfile
import unittest
from typing import Any, Generic, Literal, TypeVar, Union

import quorate
from quorate.workflows.payloads import PLAIN

T = TypeVar("T")


@dataclasses.dataclass
class Card:
    id: str


@dataclasses.dataclass
class Bank(Card):
    iban: str


@dataclasses.dataclass
class Voucher:
    id: str


@dataclasses.dataclass
class Gift:
    id: str
    kind: Literal["gift"] = "gift"


@dataclasses.dataclass
class Page(Generic[T]):
    items: list[T]


@dataclasses.dataclass
class Cards(Page[Card]):
    count: int = dataclasses.field(init=False, default=0)


Ambiguous = Union[Card, Voucher]


class Types(unittest.TestCase):
    def test_a_value_comes_back_as_it_was(self) -> None:
        counted = Cards([Card("1")])
        counted.count = 1
        cases: list[tuple[Any, Any]] = [
            (Union[Card, Bank], Bank("1", "DE")),
            (Union[Gift, Card], Card("1")),
            (Union[datetime.datetime, datetime.date], datetime.date(2027, 1, 1)),
            (Page[Card], Page([Card("1")])),
            (Cards, counted),
            (set, {1, 2}),
            (frozenset[bytes], frozenset([b"\xff"])),
            (datetime.timedelta, datetime.timedelta(days=-9999, microseconds=1)),
            (pathlib.Path, pathlib.Path("/a")),
        ]
        for hint, value in cases:
            with self.subTest(hint):
                self.assertEqual(repr(PLAIN.read(PLAIN.write(value, hint), hint)), repr(value))

    def test_the_json_is_that_of_the_protocol(self) -> None:
        self.assertEqual(PLAIN.write([b"\xff", datetime.timedelta(seconds=90.5), set("cab"), {9, 10}]), '["/w==",90.5,["a","b","c"],[10,9]]')

    def test_a_value_that_would_change_is_refused(self) -> None:
        with self.assertRaisesRegex(TypeError, "a Bank would be read as a Card"):
            PLAIN.write([Bank("1", "DE")], list[Card])


class Apps(unittest.TestCase):
    def test_mistakes_are_refused_at_once(self) -> None:
        app: Any = quorate.App()
        retry: Any = quorate.Retry

        def ambiguous(_: list[Ambiguous]) -> None: ...

        def method(self: object) -> None: ...

        async def without_context(_: int) -> None: ...

        mistakes: dict[str, Any] = {
            "cannot tell Card from Voucher": lambda: app.step(ambiguous),
            "is a `Retry`": lambda: app.step(retry=3, name="a")(lambda: None),
            "a duration is": lambda: app.step(timeout="3s", name="a")(lambda: None),
            "names of `Failure`s": lambda: retry(on=(ValueError,)),
            "is its context": lambda: app.workflow(without_context),
            "object of a method": lambda: app.step(method),
        }
        for words, mistake in mistakes.items():
            with self.subTest(words), self.assertRaisesRegex(TypeError, words):
                mistake()

    def test_the_build_changes_with_an_imported_module(self) -> None:
        program = "import quorate, rules\napp = quorate.App()\n@app.workflow\nasync def flow(ctx): ...\nprint(app.build)"
        environment = {**os.environ, "PYTHONPATH": str(pathlib.Path(quorate.__file__).parents[1]), "QUORATE_BUILD": ""}
        builds = []
        with tempfile.TemporaryDirectory() as folder:
            pathlib.Path(folder, "main.py").write_text(program)
            for limit in (1, 1, 2):
                pathlib.Path(folder, "rules.py").write_text(f"LIMIT = {limit}")
                builds.append(subprocess.check_output([sys.executable, "-B", "main.py"], cwd=folder, env=environment))
        self.assertEqual([build == builds[0] for build in builds], [True, True, False])
