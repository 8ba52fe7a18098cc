#!/usr/bin/env python3
"""clients.py BINARY: the Python client, and the first program of the Rust client's documentation, on a real node with TLS and users.

The Rust program is examples/nightly beside BINARY, where `cargo test --workspace` puts it.
"""

from __future__ import annotations

import asyncio
import base64
import os
import ssl
import subprocess
import sys
import unittest
from pathlib import Path
from typing import Any

from lone_node import PATIENCE_S, ROOT, lone_node, post, until

import quorate.aio

PORT = 13410
NODE = f"127.0.0.1:{PORT}"


def connect(**login: Any) -> quorate.Client:
    return quorate.Client(NODE, tls=TLS, **login)


def queue(name: str) -> tuple[int, int]:
    """How many hold a lock, and how many wait for it."""
    row = connect().request("GET", f"/v1/locks/{name}")[1]
    return len(row["holders"]), len(row["waiters"])


class Blocking(unittest.TestCase):
    def test_the_rust_program_in_the_manual_runs(self) -> None:
        self.assertIn((ROOT / "crates/clients/client/examples/nightly.rs").read_text(), (ROOT / "docs/store/clients.md").read_text())
        environment = {**os.environ, "QUORATE_ENDPOINTS": f"https://{NODE}", "SSL_CERT_FILE": str(CA)}
        program = Path(sys.argv[1]).parent / "examples/nightly"
        self.assertTrue(program.exists(), "build it first: cargo build --release --workspace --example nightly")
        subprocess.run([program], env=environment, timeout=PATIENCE_S, check=True)
        self.assertEqual(connect().get("report"), b"done")

    def test_a_node_is_not_trusted_with_another_ca_or_name(self) -> None:
        for client in (quorate.Client(f"https://{NODE}"), quorate.Client(f"localhost:{PORT}", tls=TLS)):
            with self.assertRaisesRegex(quorate.Unreachable, "CERTIFICATE_VERIFY_FAILED"):
                client.get("a")

    def test_fenced_writes_are_refused_once_the_lock_is_over(self) -> None:
        client, key = connect(), b"50% \xff?"
        with client.lock("a b") as lock:
            for value in (b"", b'{"a": 1}', b"\xff"):
                lock.fenced().put(key, value)
                self.assertEqual(client.get(key), value)
            self.assertTrue(client.fenced(lock.token).delete(key))
        self.assertRaises(quorate.Lost, lock.fenced().put, key, "late")
        self.assertRaises(quorate.Refused, client.fenced("").put, key, "unfenced")
        self.assertIsNone(client.get(key))

    def test_an_observer_sees_each_leader_and_that_nobody_leads(self) -> None:
        client = connect()
        leaders = client.observe("primary")
        self.assertIsNone(next(leaders))
        for value in ("db1", ""):
            with client.lock("primary", value=value) as lead:
                seen = next(leaders)
                self.assertEqual((seen.value, seen.fence), (value.encode(), lead.fence))
            self.assertIsNone(next(leaders))

    def test_a_client_logs_in_whenever_that_becomes_necessary(self) -> None:
        root, app = connect(user="root", password="r"), connect(user="app", password="a")
        for name in ("root", "app"):
            post(root, "/v3/auth/user/add", name=name, password=name[0])
            post(root, "/v3/auth/role/add", name=name)
            post(root, "/v3/auth/user/grant", user=name, role=name)
        key, end = (base64.b64encode(text).decode() for text in (b"app/", b"app0"))
        post(root, "/v3/auth/role/grant", name="app", perm={"permType": "READWRITE", "key": key, "range_end": end})
        with app.lock("app/job", duration=60, value="me") as lock:
            post(root, "/v3/auth/enable")
            self.addCleanup(post, root, "/v3/auth/disable")
            self.assertEqual(app.leader("app/job").value, b"me")
            post(root, "/v3/auth/user/changepw", name="app", password="a")  # ends the token
            lock.fenced().put("app/report", "done")
            self.assertRaises(quorate.Held, app.lock("app/job").acquire, wait=0)
        self.assertIsNone(app.leader("app/job"))
        for client, error in [(app, quorate.PermissionDenied), (connect(), quorate.Unauthenticated)]:
            self.assertRaises(error, client.get, "other")
            self.assertRaises(error, client.leader, "other")
            self.assertRaises(error, client.lock("other").acquire)
        self.assertRaises(quorate.Unauthenticated, connect(user="app", password="wrong").get, "app/report")


class Asyncio(unittest.IsolatedAsyncioTestCase):
    def setUp(self) -> None:
        self.client = quorate.aio.Client(NODE, tls=TLS)

    async def test_more_waiters_than_the_executor_has_threads_take_turns(self) -> None:
        async def count() -> None:
            async with self.client.lock("counting", duration=60) as lock:
                await lock.fenced().put("count", str(int(await self.client.get("count") or 0) + 1))

        await asyncio.gather(*(count() for _ in range(40)))
        self.assertEqual(await self.client.get("count"), b"40")

    async def test_a_cancelled_waiter_leaves_the_queue(self) -> None:
        async with self.client.lock("busy", duration=3600):
            waiter = asyncio.create_task(self.client.lock("busy", duration=3600).acquire())
            await asyncio.to_thread(until, "it waits", lambda: queue("busy") == (1, 1))
            waiter.cancel()
            await asyncio.wait([waiter])
            until("it has left", lambda: queue("busy") == (1, 0))

    async def test_a_lock_that_is_granted_while_its_task_is_cancelled_is_released(self) -> None:
        waiter = asyncio.create_task(self.client.lock("free", duration=3600).acquire())
        await asyncio.sleep(0)
        until("it is granted", lambda: queue("free") == (1, 0))  # blocks the loop, so that the task does not hear of it
        waiter.cancel()
        await asyncio.wait([waiter])
        until("it is free", lambda: queue("free") == (0, 0))

    async def test_the_leader_and_an_observer_hear_that_the_lead_was_broken(self) -> None:
        leaders, lost = self.client.observe("lead"), asyncio.get_running_loop().create_future()
        with self.assertRaises(quorate.Lost):
            async with self.client.lock("lead", value="db1") as lead:
                lead.on_failure(lost.set_result)
                self.assertEqual((await leaders.__anext__()).fence, lead.fence)
                seen, _ = await asyncio.gather(leaders.__anext__(), self.client.request("DELETE", f"{lead.path}?break=fire"))
                self.assertIsNone(seen)
                self.assertIn("fire", await lost)


if __name__ == "__main__":
    if len(sys.argv) != 2:
        sys.exit(__doc__)
    with lone_node(sys.argv[1], PORT, "auth.bcrypt_cost = 4") as CA:
        TLS = ssl.create_default_context(cafile=CA)
        result = unittest.main(argv=["clients"], verbosity=2, exit=False).result
    failed = len(result.failures) + len(result.errors)
    print(f"clients: {result.testsRun - failed} passed, {failed} failed")
    sys.exit(failed > 0)
