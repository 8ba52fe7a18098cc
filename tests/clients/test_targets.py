"""A server registers itself as a target of the proxy. The Rust client leaves that to `quorate target register`."""

import asyncio
import json
import time

import pytest
import quorate.aio
from rig import free_port, until

from .drivers import fails

pytestmark = pytest.mark.needs("node", "npm")

ADDRESS = "127.0.0.1:9001"
#: A little more than the time between two looks at the key, with a lease of 2 s.
ROUND_S = 0.9


@pytest.fixture(params=["python", "typescript"])
def language(request):
    return request.param


def create(node, service, **settings):
    node.do(f"PUT /v1/services/{service}", {"listen": [f"127.0.0.1:{free_port()}"], **settings})


def stored(node, service):
    """The lease and the settings of the target, or None."""
    answer = node.request(f"GET /v1/kv/quorate/services/{service}/targets/{ADDRESS}", headers={"accept": "application/json"})
    return (answer.json().get("lease"), json.loads(answer.json()["value"])) if answer.status == 200 else None


def test_a_target_comes_back_after_a_lost_lease_with_what_an_operator_has_set(client, shared, name):
    create(shared, name, election=name)
    client.target_register(service=name, address=ADDRESS, seconds=2, settings={"connections_max": 8}, campaign=True)
    assert client.election_leader(name=name)[0] == ADDRESS
    lease, _ = stored(shared, name)

    shared.do(f"PATCH /v1/services/{name}/targets/{ADDRESS}", {"weight": 3, "draining": True})
    until("the drained target resigns", lambda: client.election_leader(name=name) is None)
    shared.call("lease/revoke", ID=str(int(lease, 16)))
    new_lease, settings = until("it is back", lambda: stored(shared, name))
    assert new_lease != lease
    assert settings == {"connections_max": 8, "weight": 3, "draining": True}

    client.target_leave()
    assert stored(shared, name) is None


def test_a_target_yields_to_a_successor_for_as_long_as_that_is_there(client, start, language, shared, name):
    create(shared, name)
    successor = start(language, shared.address)
    client.target_register(service=name, address=ADDRESS, seconds=2, settings={"weight": 2})
    successor.target_register(service=name, address=ADDRESS, seconds=60, settings={"weight": 5})
    time.sleep(ROUND_S)
    assert stored(shared, name)[1] == {"weight": 5}
    successor.target_leave()
    assert until("the first one is back", lambda: stored(shared, name))[1] == {"weight": 2}

    successor.target_register(service=name, address=ADDRESS, seconds=60, settings={"weight": 5})
    client.target_leave()
    assert stored(shared, name)[1] == {"weight": 5}


def test_a_registration_that_is_refused_says_so(client, shared, name):
    it = {"service": name, "address": ADDRESS, "seconds": 2}
    with fails("Refused", 404):
        client.target_register(**it)
    create(shared, name)
    for mistake in ({"settings": {"wieght": 1}}, {"campaign": True}):
        with fails("Refused", 400):
            client.target_register(**it, **mistake)
    shared.do(f"PUT /v1/services/{name}/targets/{ADDRESS}", {})
    with fails("Refused", 409):
        client.target_register(**it)


def test_asyncio_registers_a_target_for_a_block(shared, name):
    async def serve():
        async with await quorate.aio.Client(shared.address).register(name, ADDRESS, settings={"weight": 2}):
            assert stored(shared, name)[1] == {"weight": 2}

    create(shared, name)
    asyncio.run(serve())
    assert stored(shared, name) is None


def test_a_registration_that_asyncio_cancels_leaves_no_target(shared, name):
    async def give_up():
        registering = asyncio.ensure_future(quorate.aio.Client(shared.address).register(name, ADDRESS, duration=600))
        await asyncio.sleep(0)  # it begins
        until("it is registered, and the event loop does not know", lambda: stored(shared, name))
        registering.cancel()
        with pytest.raises(asyncio.CancelledError):
            await registering

    create(shared, name)
    asyncio.run(give_up())
    until("it has left", lambda: stored(shared, name) is None)
