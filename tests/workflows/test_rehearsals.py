"""`quorate.testing`: it finds the mistakes that it promises to find, and runs what a workflow can ask for."""

from __future__ import annotations

import asyncio
import collections
import itertools
from datetime import timedelta
from decimal import Decimal

import pytest
import quorate
from quorate.testing import Rehearsal, every_fault


@pytest.fixture(autouse=True)
def engine(binary, monkeypatch):
    monkeypatch.setenv("QUORATE_BINARY", str(binary))


def shop(mistake=None):
    """Returns what `every_fault` says of a saga with this mistake."""
    app, stock, seen, chance = quorate.App(), collections.Counter(), set(), itertools.count()

    def once(is_careless):
        is_new = quorate.current_task().operation_id not in seen
        seen.add(quorate.current_task().operation_id)
        return is_new or is_careless

    @app.step
    def take(item: str) -> None:
        stock[item[:3]] -= once(mistake == "step")

    @app.step
    def give_back(item: str) -> None:
        stock[item[:3]] += once(mistake == "undo")

    @app.workflow
    async def buy(ctx: quorate.Context) -> None:
        await ctx.step(take, f"tea {next(chance) if mistake == 'replay' else ''}", undo=give_back)
        await ctx.commit(ctx.sql("bank", "pay", Decimal("-1.5")), undo=[ctx.sql("bank", "pay", Decimal("1.5"))])
        await ctx.step(take, "cup", undo=None if mistake == "missing" else give_back)

    def check(rehearsal):
        is_bought = rehearsal.status == "SUCCEEDED"
        paid = sum(statement.parameters[0] for commit in rehearsal.commits for statement in commit)
        assert (stock["tea"], stock["cup"], paid) == ((-1, -1, Decimal("-1.5")) if is_bought else (0, 0, 0))

    return every_fault(app, buy, before=lambda: (stock.clear(), seen.clear()), check=check)


def test_a_saga_that_is_right_passes_every_fault():
    assert shop() > 30


@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        ("step", r"with repeat at take \(#0\)"),
        ("undo", r"and repeat at give_back"),
        ("missing", r"with stop at take \(#2\)"),
        ("replay", r"with crash at take \(#0\): it is PARKED.*differs from the journal"),
    ],
)
def test_each_kind_of_mistake_is_found(mistake, words):
    with pytest.raises(AssertionError, match=words):
        shop(mistake)


def test_time_is_skipped_and_children_locks_and_stand_ins_work():
    app = quorate.App()

    @app.workflow
    async def nap(ctx: quorate.Context, days: int) -> float:
        began = ctx.now()
        async with ctx.lock("bed"):
            await ctx.sleep(timedelta(days=days))
        return (ctx.now() - began) / timedelta(days=1)

    @app.workflow
    async def year(ctx: quorate.Context) -> list:
        naps = await asyncio.gather(ctx.child(nap, 300), ctx.child(nap, 65))
        return [round(max(naps)), await ctx.child("definition", 1), await ctx.activity("pack", 2), await ctx.task("http:invoke", {"n": 3})]

    with Rehearsal(app, year, mocks={"definition": lambda n: -n, "pack": lambda n: -n, "http:invoke": lambda it: -it["n"]}) as rehearsal:
        assert rehearsal.result() == [365, -1, -2, -3]


def test_a_query_finds_out_whether_a_step_has_happened():
    app, done = quorate.App(), []

    @app.step(retry=quorate.Retry(attempts=1))
    def send(has_effect: bool) -> str:
        done.extend(["sent"] * has_effect)
        raise ConnectionError

    @app.step
    def ask(has_effect: bool) -> str:
        if not has_effect:
            raise quorate.Failure("NotSent")
        return "letter 7"

    @app.step
    def recall(_: bool, letter: str) -> None:
        done.append(letter)

    @app.workflow
    async def mail(ctx: quorate.Context, has_effect: bool) -> None:
        await ctx.step(send, has_effect, undo=recall, unknown=ask)

    for has_effect in (False, True):
        with Rehearsal(app, mail, has_effect) as rehearsal, pytest.raises(quorate.ExecutionFailed, match="Quorate.Unknown"):
            rehearsal.result()
    assert done == ["sent", "letter 7"]


def test_a_workflow_that_cannot_end_says_why():
    app = quorate.App()

    @app.step
    def broken() -> None:
        raise KeyError("typo")

    @app.step
    def fine() -> None: ...

    @app.workflow
    async def odd(ctx: quorate.Context, how: str) -> None:
        if how == "late undo":
            await ctx.step(fine, pivot=True)
            await ctx.step(fine, undo=fine)
        await {"signal": lambda: ctx.signal("never"), "step": lambda: ctx.step(broken), "thread": lambda: asyncio.to_thread(print)}[how]()

    ways = {"signal": "waits for a signal", "step": "KeyError: 'typo'", "thread": "cannot use threads", "late undo": "comes after the pivot"}
    for how, words in ways.items():
        with Rehearsal(app, odd, how) as rehearsal, pytest.raises(AssertionError, match=words):
            rehearsal.result()
