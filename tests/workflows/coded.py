"""Workflows as code for the tests of the Python client. As a program, this file is their worker."""

from __future__ import annotations

import asyncio
import dataclasses
import os
from decimal import Decimal
from typing import Any

import quorate

app = quorate.App()
client = quorate.Client()


@dataclasses.dataclass
class Price:
    """Data with a type."""

    amount: Decimal
    note: str = ""


@app.step
def note(key: str) -> int:
    """Counts its calls in the version of a key."""
    client.put(key, quorate.current_task().operation_id)
    return os.getpid()


@app.step
async def double(price: Price) -> Price:
    """An async step."""
    await asyncio.sleep(0)
    return Price(price.amount * 2, str(price.amount))


@app.step
def add_one(number: int) -> int:
    """A step without an effect."""
    return number + 1


@app.step
def erase(key: str, result: int) -> None:
    """The undo of `note`."""
    client.put(f"{key}/undone", f"{result} {quorate.current_task().step_id}")


@app.step
def refuse_until(key: str) -> str:
    """Fails for good until a key exists."""
    if client.get(key) is None:
        raise quorate.Failure("Closed", "not yet")
    return "open"


@app.workflow
async def two_steps(ctx: quorate.Context) -> list[Any]:
    """Waits between its steps, and draws before that."""
    first = await ctx.step(note, f"{ctx.name}/first")
    drawn = [str(ctx.uuid()), ctx.now().isoformat()]
    ctx.show(drawn)
    await ctx.signal("go")
    return [first, await ctx.step(note, f"{ctx.name}/second"), drawn]


@app.workflow
async def count(ctx: quorate.Context, steps: int) -> int:
    """Steps in sequence."""
    number = 0
    for _ in range(steps):
        number = await ctx.step(add_one, number)
    return number


@app.workflow
async def spread(ctx: quorate.Context, width: int) -> int:
    """Steps in parallel."""
    return sum(await asyncio.gather(*(ctx.step(add_one, number) for number in range(width))))


@app.workflow
async def listen(ctx: quorate.Context) -> Any:
    """Goes from step to step until a signal comes."""
    signal = ctx.signal("enough")
    while not signal.done():
        ctx.show(await ctx.step(add_one, 0))
    return signal.result()


@app.workflow
async def priced(ctx: quorate.Context, price: Price) -> Price:
    """Passes typed data on."""
    return await ctx.step(double, price)


@app.workflow
async def saga(ctx: quorate.Context, gate: str) -> str:
    """Undoes its first step unless the key `gate` exists."""
    await ctx.step(note, f"{ctx.name}/step", undo=erase)
    return await ctx.step(refuse_until, gate)


@app.workflow
async def gated(ctx: quorate.Context, pivot: bool) -> str:
    """Has nothing to undo, and holds a lock."""
    async with ctx.lock(f"{ctx.name}/lock"):
        await ctx.step(note, f"{ctx.name}/step", pivot=pivot)
        return await ctx.step(refuse_until, f"{ctx.name}/gate")


@app.workflow
async def racing(ctx: quorate.Context) -> list[Any]:
    """Uses asyncio's own timeouts."""
    began = ctx.now()
    first = await ctx.race(ctx.signal("never"), asyncio.sleep(0.2, "slept"))
    try:
        await asyncio.wait_for(ctx.child(two_steps, name=f"{ctx.name}-child"), 0.5)
    except asyncio.TimeoutError:
        await ctx.label(lost="child")
    try:
        await ctx.signal("never", timeout=1)
    except quorate.TimedOut:
        return [first, (ctx.now() - began).total_seconds()]
    return []


@app.workflow
async def parent(ctx: quorate.Context, machine: str) -> list[Any]:
    """Calls code, a definition and a task of Quorate, and catches the failure of a child."""
    results = [(await ctx.child(priced, Price(Decimal("0.10")))).note, await ctx.child(machine, {"n": 1})]
    results.append((await ctx.task("quorate:txn", {"Then": [{"Put": {"Key": ctx.name, "Value": "put"}}]}))["Succeeded"])
    try:
        await ctx.child(saga, "no-such-gate")
    except quorate.ExecutionFailed as failed:
        results.append(failed.error)
    return results


@app.workflow
async def rounds(ctx: quorate.Context, seen: list[int]) -> list[int]:
    """Starts anew after each signal, up to the signal 0."""
    number = await ctx.signal("next", int)
    if number:
        ctx.restart([*seen, await ctx.step(add_one, number)])
    return seen


if __name__ == "__main__":
    app.run(client)
