"""The load of workflows that are code, with the Python client and its worker."""

from __future__ import annotations

import contextlib
import itertools
import threading
import time
from collections.abc import Callable
from typing import Any

import quorate
from rig import until

from .judges import require
from .products import END_WITHIN_S
from .record import Record
from .stage import ROOT, Stage

ADD = "UPDATE purse SET coins = coins + $1"
BATCH_LEN = 4


def app_of(build: str, client: quorate.Client) -> quorate.App:
    """An order has a mark while it is paid. Every third order cannot be delivered, and every second one needs an approval."""
    app = quorate.App(build=build)

    @app.step
    def mark(number: int) -> None:
        client.put(f"/chain/orders/{number}", build)

    @app.step
    def unmark(number: int) -> None:
        client.delete(f"/chain/orders/{number}")

    @app.step
    def deliver(number: int) -> int:
        if number % 3 == 0:
            raise quorate.Failure("NoAddress")
        return number

    @app.workflow
    async def order(ctx: quorate.Context, number: int) -> int:
        def move(coins: int) -> list[quorate.Statement]:
            return [ctx.sql("source", ADD, -coins, rows=1), ctx.sql("target", ADD, coins, rows=1)]

        await ctx.step(mark, number, undo=unmark)
        await (ctx.signal("approved") if number % 2 else ctx.sleep(0.1))
        async with ctx.lock("/jobs/purse"):
            await ctx.commit(*move(1), undo=move(-1))
        return await ctx.step(deliver, number, pivot=True)

    return app


class Orders:
    """It begins when all nodes are upgraded. Two workers share the build, so they have to replay each other's decisions."""

    def __init__(self, stage: Stage, record: Record) -> None:
        self.stage, self.record = stage, record
        self.numbers, self.paid = itertools.count(), 0
        self.client: quorate.Client | None = None
        for database in (stage.source, stage.target):
            database.ask("CREATE TABLE purse AS SELECT 0 AS coins")
        record.repeat(self.place, 1.5)

    def connect(self) -> quorate.Client:
        return quorate.Client(self.stage.cluster.addresses, tls=self.stage.tls, user=ROOT[0], password=ROOT[1])

    def place(self) -> None:
        if self.client is None:
            if not self.stage.is_upgraded():
                return
            self.client = self.connect()
            for client in (self.connect(), self.connect()):  # they outlast the run, since its last orders need them
                threading.Thread(target=self.insist, args=(app_of("soak", client).run, client), daemon=True).start()
        client = self.client
        handles = {number: self.insist(client.start, "order", number, name=str(number)) for number in itertools.islice(self.numbers, BATCH_LEN)}
        for number, handle in handles.items():
            if number % 2:
                self.insist(handle.signal, "approved", id="once")
        for number, handle in handles.items():
            try:
                result = handle.result(END_WITHIN_S)
            except quorate.ExecutionFailed as failed:
                result = failed.error
            require(result == (number if number % 3 else "NoAddress"), f"the order {number} has ended with {result}")
            is_marked = self.insist(client.get, f"/chain/orders/{number}") is not None
            require(is_marked == (result == number), f"the order {number} has ended with {result}, and is marked: {is_marked}")
            self.insist(client.delete, f"/chain/orders/{number}")
            self.paid += is_marked
            self.record.counts["orders as code"] += 1
        databases = (self.stage.source, self.stage.target)
        until("no branch is in doubt", lambda: not any(it.prepared() for it in databases), END_WITHIN_S, pause_s=0.1)
        coins = [it.ask("SELECT coins FROM purse") for it in databases]
        require(coins == [-self.paid, self.paid], f"{self.paid} orders were paid, and the purses have {coins}")

    def insist(self, call: Callable[..., Any], *arguments: Any, **options: Any) -> Any:
        """Also waits for the feature level, and for the first registration of the workflow."""
        began = time.monotonic()
        while time.monotonic() - began < END_WITHIN_S:
            with contextlib.suppress(quorate.Error):
                return call(*arguments, **options)
            time.sleep(0.2)
        return call(*arguments, **options)

    def finish(self) -> None:
        require(self.paid > 0 or not self.stage.is_upgraded(), "no order as code was paid")
