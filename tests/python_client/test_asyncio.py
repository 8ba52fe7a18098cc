"""The client for asyncio on a real node with TLS."""

import asyncio

import pytest
import quorate.aio
from rig import until


def queue(node, name):
    """How many hold a lock, and how many wait for it."""
    row = node.do(f"GET /v1/locks/{name}").json()
    return len(row["holders"]), len(row["waiters"])


@pytest.fixture
def client(tls_node):
    return quorate.aio.Client(tls_node.address, tls=tls_node.context)


def test_more_waiters_than_the_executor_has_threads_take_turns(client):
    async def count():
        async with client.lock("counting", duration=60) as lock:
            await lock.fenced().put("count", str(int(await client.get("count") or 0) + 1))

    async def main():
        await asyncio.gather(*(count() for _ in range(40)))
        assert await client.get("count") == b"40"

    asyncio.run(main())


def test_a_cancelled_waiter_leaves_the_queue(tls_node, client):
    async def main():
        async with client.lock("busy", duration=3600):
            waiter = asyncio.create_task(client.lock("busy", duration=3600).acquire())
            await asyncio.to_thread(until, "it waits", lambda: queue(tls_node, "busy") == (1, 1))
            waiter.cancel()
            await asyncio.wait([waiter])
            until("it has left", lambda: queue(tls_node, "busy") == (1, 0))

    asyncio.run(main())


def test_a_lock_that_is_granted_while_its_task_is_cancelled_is_released(tls_node, client):
    async def main():
        waiter = asyncio.create_task(client.lock("free", duration=3600).acquire())
        await asyncio.sleep(0)
        until("it is granted", lambda: queue(tls_node, "free") == (1, 0))  # blocks the loop, so that the task does not hear of it
        waiter.cancel()
        await asyncio.wait([waiter])
        until("it is free", lambda: queue(tls_node, "free") == (0, 0))

    asyncio.run(main())


def test_the_leader_and_an_observer_hear_that_the_lead_was_broken(client):
    async def main():
        leaders, lost = client.observe("lead"), asyncio.get_running_loop().create_future()
        async with client.lock("lead", value="db1") as lead:
            lead.on_failure(lost.set_result)
            assert (await leaders.__anext__()).fence == lead.fence
            seen, _ = await asyncio.gather(leaders.__anext__(), client.request("DELETE", f"{lead.path}?break=fire"))
            assert seen is None
            assert "fire" in await lost

    with pytest.raises(quorate.Lost):
        asyncio.run(main())
