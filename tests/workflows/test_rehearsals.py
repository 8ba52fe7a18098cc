"""`quorate.testing`: it finds the mistakes that it promises to find, and runs what a workflow can ask for."""

from __future__ import annotations

import asyncio
import collections
import itertools
import logging
from datetime import timedelta
from decimal import Decimal
from typing import Any

import pydantic
import pytest
import quorate
import quorate.testing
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


class Lab:
    """An app with a few steps, which note their calls."""

    def __init__(self, **options):
        self.app, self.done = quorate.App(**options), []

        @self.app.step
        def note(what: Any) -> Any:
            self.done.append(what)
            return what

        @self.app.step
        def refuse() -> None:
            raise quorate.Failure("No")

        self.note, self.refuse = note, refuse

    def rehearse(self, workflow, data=None, **options):
        return Rehearsal(self.app, self.app.workflow(workflow), data, **options)

    def result(self, workflow, data=None, **options):
        with self.rehearse(workflow, data, **options) as rehearsal:
            return rehearsal.result()


def test_sets_of_tasks_and_futures_have_the_same_order_in_each_replay():
    lab = Lab()

    async def clean_up(ctx, number):
        try:
            await ctx.signal("never")
        finally:
            await ctx.step(lab.note, number)

    async def note(ctx, number):
        await ctx.step(lab.note, number)

    @lab.app.workflow
    async def grouped(ctx):
        try:
            async with asyncio.TaskGroup() as group:
                for number in range(4):
                    group.create_task(clean_up(ctx, number))
                group.create_task(ctx.step(lab.refuse))
        except Exception:  # noqa: BLE001 (a group of failures)
            ended, _ = await asyncio.wait([ctx.step(lab.note, number) for number in range(4)])
        for next_one in ctx.as_completed(note(ctx, future.result()) for future in ended):
            await next_one

    for index in range(1, 13, 2):
        with Rehearsal(lab.app, grouped, faults=(quorate.testing.Fault("crash", index, "note"),)) as rehearsal:
            rehearsal.result()


@pytest.mark.parametrize(
    ("mistake", "words"),
    [
        ("unordered", "use `ctx.as_completed`"),
        ("spins", "the workflow spins"),
        ("locks", "holds the lock 'a' already"),
        ("direct", r"with `await ctx.step\(note"),
        ("result", "'needs' may get None"),
        ("two", "'needs' would get one input"),
        ("group", "(?s)ExceptionGroup.*from KeyError: 'inner'"),
    ],
)
def test_a_mistake_in_a_workflow_parks_it_with_advice(mistake, words):
    lab = Lab()

    @lab.app.step
    def needs(what: int, result: int) -> None: ...

    async def inner():
        raise KeyError("inner")

    async def wrong(ctx):
        if mistake == "unordered":
            await next(asyncio.as_completed([asyncio.sleep(1)]))
        if mistake == "spins":
            future = ctx.step(lab.note, 1)
            while not future.done():
                await asyncio.sleep(0)
        if mistake == "locks":
            async with ctx.lock("a"), ctx.lock("a"):
                pass
        if mistake == "direct":
            lab.note(1)
        if mistake == "result":
            await ctx.step(lab.note, 1, undo=needs, unknown="undo")
        if mistake == "two":
            await ctx.step(needs, 1)
        async with asyncio.TaskGroup() as group:
            group.create_task(inner())

    with pytest.raises(AssertionError, match=words):
        lab.result(wrong)


@pytest.mark.parametrize("bad", [object(), "text", 10**9])
def test_a_result_that_does_not_fit_is_tried_again(bad, caplog):
    lab, results = Lab(), iter([[0] * 200_000 if bad == 10**9 else bad, [7]])

    @lab.app.step
    def mended() -> list[int]:
        return next(results)

    async def patient(ctx):
        return await ctx.step(mended)

    assert lab.result(patient) == [7]
    assert "the step 'mended' of patient:test has raised" in caplog.text and "the result of 'mended'" in caplog.text


def test_a_child_that_is_cancelled_at_once_does_not_start():
    lab = Lab()

    @lab.app.workflow
    async def child(ctx):
        await ctx.step(lab.note, "child")

    async def parent(ctx):
        ctx.child(child).cancel()
        await ctx.sleep(1)

    lab.result(parent)
    assert lab.done == []


def test_an_undo_gets_only_what_it_takes_and_with_all_digits():
    lab, amount = Lab(), Decimal("12345678901234567890.1234567890")

    @lab.app.step
    def pay(amount: Decimal) -> Decimal:
        return amount

    @lab.app.step
    def refund(amount: Decimal, result: Decimal) -> object:
        lab.done.append((amount, result))
        return object()

    @lab.app.workflow
    async def child(ctx, text: str) -> None: ...

    async def large(ctx):
        await ctx.step(pay, amount, undo=refund)
        await ctx.step(lab.note, "x" * 140_000, undo=lab.note)
        await ctx.child(child, "child", undo=lab.note)
        await ctx.step(lab.refuse)

    with pytest.raises(quorate.ExecutionFailed, match="No"):
        lab.result(large)
    assert lab.done == ["x" * 140_000, "child", "x" * 140_000, (amount, amount)]


def test_a_signal_that_does_not_fit_is_dropped_and_the_timeout_goes_on(caplog):
    lab = Lab()

    async def listens(ctx):
        began, number = ctx.now(), await ctx.signal("n", int)
        with pytest.raises(quorate.TimedOut):
            await ctx.signal("n", int, timeout=100)
        return await ctx.step(lab.note, [number, round((ctx.now() - began).total_seconds(), -1)])

    with lab.rehearse(listens, faults=(quorate.testing.Fault("crash", 0, "note"),)) as rehearsal:
        rehearsal.signal("n", "seven")
        rehearsal.signal("n", 7)
        rehearsal.advance(60)
        rehearsal.signal("n")
        assert rehearsal.result() == [7, 100]
    assert caplog.text.count("drops a signal 'n'") == 2


def test_stand_ins_replace_steps_and_children_and_can_time_out():
    lab = Lab()

    @lab.app.step(retry=quorate.Retry(attempts=2), timeout=30)
    def slow() -> None: ...

    @lab.app.workflow
    async def child(ctx, amount: Decimal) -> Decimal: ...

    async def mocked(ctx):
        with pytest.raises(quorate.TimedOut):
            await ctx.step(slow)
        return [await ctx.step(lab.note, 1), str(await ctx.child(child, Decimal("1.10"))), await ctx.race(ctx.step(slow), ctx.sleep(5))]

    mocks = {"note": lambda n: -n, "child": lambda amount: amount * 2, "slow": quorate.testing.times_out}
    assert (lab.result(mocked, mocks=mocks), lab.done) == ([-1, "2.20", None], [])
    for wrong in (lab.note, "commit", "mocked"):
        with pytest.raises((TypeError, ValueError), match="`mocks`"):
            Rehearsal(lab.app, mocked, mocks={wrong: print})


def test_a_lock_is_held_until_the_steps_begun_under_it_have_ended_but_not_for_a_wait():
    lab = Lab()

    @lab.app.step(retry=quorate.Retry(pause=60))
    def slow() -> None:
        lab.done.append("slow")

    async def sibling(ctx):
        await ctx.step(slow)
        await ctx.step(lab.note, "sibling")

    async def locks_twice(ctx):
        with pytest.raises(quorate.StepFailed):
            async with ctx.lock("door"):
                await asyncio.gather(ctx.step(lab.refuse), sibling(ctx), ctx.signal("never"))
        async with ctx.lock("door"):
            await ctx.step(lab.note, "next holder")

    lab.result(locks_twice, faults=(quorate.testing.Fault("crash", 1, "slow"),))
    assert lab.done == ["slow", "sibling", "next holder"]


def test_an_endless_loop_ends_the_test():
    lab = Lab()

    async def polls(ctx):
        while not await ctx.step(lab.note, False):
            await ctx.sleep(60)

    with pytest.raises(AssertionError, match="If it polls for ever"):
        lab.result(polls, tasks_max=50)


def test_a_bug_in_a_method_that_is_a_step_is_told_once_and_without_the_library(caplog):
    class Bank:
        def charge(self, cents: int) -> None:
            raise KeyError(cents)

    lab, bank = Lab(), Bank()
    lab.app.step(bank.charge)

    async def pays(ctx):
        await ctx.step(bank.charge, 7)

    with caplog.at_level(logging.WARNING), pytest.raises(AssertionError, match="in a row:\nKeyError: 7\n.*in charge") as raised:
        lab.result(pays)
    assert len(caplog.records) == 1 and "clients/python" not in str(raised.value)


class Aliased(pydantic.BaseModel):
    order_id: int = pydantic.Field(default=0, serialization_alias="orderId")


class Strict(pydantic.BaseModel, strict=True):
    order_id: int = pydantic.Field(alias="orderId")
    wait: timedelta
    tags: set[str]
    raw: bytes
    amount: Decimal
    loose: dict[str, Any]


class Login(pydantic.BaseModel):
    password: pydantic.SecretStr


def test_models_come_back_as_they_were_and_secrets_need_a_codec():
    class Reverser:
        encode = decode = staticmethod(lambda data: data[::-1])

    strict = Strict(orderId=1, wait=timedelta(1), tags=set("abcdefgh"), raw=b"ab", amount=Decimal("0.12345678901234567890"), loose={"x": 1.5})
    plain, encoded = quorate.App().payloads, quorate.App(codec=Reverser()).payloads
    for payloads, model in ((plain, strict), (plain, Aliased(order_id=7)), (encoded, Login(password="word"))):
        assert payloads.read(payloads.write(model, type(model)), type(model)) == model
    assert '"tags":["a","b","c","d","e","f","g","h"]' in plain.write(strict)
    assert type(plain.read(plain.write(strict), Strict).loose["x"]) is float
    with pytest.raises(ValueError, match="give the app a codec"):
        plain.write(Login(password="word"))
