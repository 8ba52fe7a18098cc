"""The shop of docs/start/shop.md, with packages that are built here and installed elsewhere, while workers and nodes are killed."""

from __future__ import annotations

import itertools
import json
import shutil
import sys
import time
from decimal import Decimal

import pytest
import quorate
from manual.pages import fences
from rig import PATIENCE_S, ROOT, Cluster, Process, run, until
from rig.programs import FETCH_WITHIN_S, typescript_project

from .databases import Database, settings

FILES = {fence.partition("file=")[2]: text for _, fence, text in fences(ROOT / "docs/start/shop.md") if "file=" in fence}
BALANCE = 1_000_000
#: The same shop on Temporal's SDK for Python.
TEMPORAL_LINES = 59


def in_python(home, files):
    """Makes a folder with the package and these files. Returns the commands of the worker and of the customer."""
    source = shutil.copytree(ROOT / "clients/python", home / "source", ignore=shutil.ignore_patterns("__pycache__"))
    python = home / "venv/bin/python"
    run(sys.executable, "-m", "venv", "--without-pip", home / "venv")
    run(sys.executable, "-m", "pip", "--python", python, "install", "--no-deps", source, timeout=FETCH_WITHIN_S)
    shutil.rmtree(source)
    for name in ("shop.py", "order.py"):
        (home / name).write_text(files[name])
    return [python, "-E", home / "shop.py"], [python, "-E", home / "order.py"]


def in_typescript(home, files):
    typescript_project(home, {name: files[name] for name in ("shop.ts", "order.ts")})
    return ["node", home / "shop.ts"], ["node", home / "order.ts"]


class Shop:
    """Three nodes, both databases, and the workers of each build. A build is named by the word for its parcels."""

    def __init__(self, binary, home, language):
        self.home, self.language = home, language
        self.bank, self.ledger = self.databases = [Database(home / name) for name in ("bank", "ledger")]
        for database in self.databases:
            database.ask(f"DROP TABLE account; CREATE TABLE account AS SELECT 1 AS id, {BALANCE}.00 AS balance")
        self.cluster = Cluster(binary, home, settings=settings(bank=self.bank.address, ledger=self.ledger.address)).up()
        self.client, self.workers = quorate.Client(self.cluster.endpoints), {}
        self.environment = {"QUORATE_ENDPOINTS": self.cluster.endpoints}

    def deploy(self, build):
        """Returns the command of the customer."""
        count = len(self.builds())
        worker, customer = self.language(self.home / build, {name: text.replace("parcel ", f"{build} ") for name, text in FILES.items()})
        self.workers[build] = (Process(self.home / f"{build}.log"), worker)
        self.restart_worker(build)
        until(f"{build} is current", lambda: [it["current"] for it in self.builds()] == [True, *[False] * count])
        return customer

    def restart_worker(self, build):
        worker, command = self.workers[build]
        worker.kill()
        worker.spawn(*command, environment=self.environment)

    def builds(self):
        def listed():
            status, answer = self.client.request("GET", "/v1/workflows/checkout/builds")
            return [answer.get("builds", [])] if status in (200, 404) else None

        return until("the builds are listed", listed)[0]

    def balances(self):
        return [database.ask("SELECT balance FROM account") - BALANCE for database in self.databases]


@pytest.mark.parametrize("file", [name for name in FILES if name.startswith("shop.")])
def test_the_shop_has_fewer_lines_than_on_temporal(file):
    assert len(FILES[file].splitlines()) < TEMPORAL_LINES


@pytest.mark.parametrize("kills", [6, pytest.param(200, marks=pytest.mark.long)])
@pytest.mark.parametrize("language", [in_python, pytest.param(in_typescript, marks=pytest.mark.needs("node", "npm"))])
def test_every_balance_is_right_while_workers_and_nodes_are_killed_and_a_build_is_deployed(binary, folder, chance, language, kills):
    shop = Shop(binary, folder, language)
    assert run(*shop.deploy("parcel"), environment=shop.environment) == "parcel 1"
    paid, orders, numbers = Decimal("1200.10"), [], itertools.count(2)
    assert shop.balances() == [-paid, paid]

    def place_orders():
        for number in itertools.islice(numbers, 6):
            order = {"id": str(number), "buyer": 1, "item": "piano" if number % 5 == 0 else "sofa", "total": Decimal(f"{number % 3 * 600}.07")}
            orders.append((shop.client.start("checkout", order, name=order["id"]), order, list(shop.workers)[-1]))

    for kill in range(kills):
        if kill == kills // 2:
            shop.deploy("packet")
        place_orders()
        time.sleep(chance.random() * 0.05)
        if kill % 2:
            shop.cluster[kill // 2 % 3].restart()
        else:
            shop.restart_worker(chance.choice(list(shop.workers)))

    for handle, order, _ in orders:
        if order["total"] > 1000:
            handle.signal("approved")
    for handle, order, build in orders:
        if order["item"] == "piano":
            with pytest.raises(quorate.ExecutionFailed, match="TooHeavy"):
                handle.result(2 * PATIENCE_S)
        else:
            assert handle.result(2 * PATIENCE_S) == f"{build} {order['id']}", json.dumps(handle.describe())
            paid += order["total"]
        kept = [shop.client.get(f"{what}/{order['id']}") for what in ("reserved", "shipped")]
        assert kept == [None if order["item"] == "piano" else b"sofa"] * 2, order
    until("no branch is in doubt", lambda: not any(database.prepared() for database in shop.databases))
    assert shop.balances() == [-paid, paid]
    assert [it["canGo"] for it in shop.builds()] == [False, True]
