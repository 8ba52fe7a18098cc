"""Locks, fences and elections. The rival of each client is that of the next language, so they have to agree."""

import time

import pytest

from .drivers import LANGUAGES, fails

pytestmark = pytest.mark.needs("node", "npm")

LONG_MS = 30_000


@pytest.fixture
def rival(start, language, shared):
    return start(LANGUAGES[(LANGUAGES.index(language) + 1) % len(LANGUAGES)], shared.address)


def test_a_lock_has_one_holder_and_its_fence_grows(client, rival, name):
    lock = f"{name}/50% ü?"
    first = client.lock_acquire(name=lock, duration_ms=LONG_MS)
    with fails("Held"):
        rival.lock_acquire(name=lock, duration_ms=LONG_MS, wait_ms=50)
    rival.key_fenced_put(token=first["token"], key=name, value="on its behalf")

    rival.begin("lock_acquire", name=lock, duration_ms=LONG_MS)
    client.lock_put(name=lock, key=name, value="in time")
    client.lock_release(name=lock)
    assert rival.finish()["fence"] > first["fence"]
    with fails("Lost"):
        client.key_fenced_put(token=first["token"], key=name, value="late")
    assert client.key_entry(key=name)["value"] == "in time"


def test_a_shared_lock_has_several_holders(client, rival, name):
    for holder in (client, rival):
        holder.lock_acquire(name=name, duration_ms=LONG_MS, shared=True, wait_ms=0)
    client.lock_release(name=name)
    with fails("Held"):
        client.lock_acquire(name=name, duration_ms=LONG_MS, wait_ms=0)


def test_a_lock_is_renewed_until_its_holder_stands_still_and_then_its_writes_are_refused(client, rival, name):
    client.lock_acquire(name=name, duration_ms=1500)
    time.sleep(1.6)
    staleness_s, remaining_s = client.lock_times(name=name)
    assert staleness_s > 0 and 0 < remaining_s < 1.5
    with client.paused():
        rival.lock_acquire(name=name, duration_ms=LONG_MS)
    assert client.lock_times(name=name)[1] == 0
    client.lock_await_loss(name=name)
    with fails("Lost"):
        client.lock_put(name=name, key=name, value="late")
    assert client.key_entry(key=name) is None


def test_a_holder_can_ask_whether_its_lock_was_broken(client, shared, name):
    token = client.lock_acquire(name=name, duration_ms=LONG_MS)["token"]
    client.lock_confirm(name=name)
    shared.call("lease/revoke", ID=str(int(token.replace("%2F", "/").rpartition("/")[2], 16)))
    with fails("Lost"):
        client.lock_confirm(name=name)


def test_an_observer_sees_each_leader_and_that_nobody_leads(client, rival, name):
    assert client.election_next(name=name) is None
    for candidate, value in ((rival, "db1"), (client, "")):
        fence = candidate.lock_acquire(name=name, duration_ms=LONG_MS, value=value)["fence"]
        assert client.election_next(name=name) == client.election_leader(name=name) == [value, fence]
        candidate.lock_release(name=name)
        assert client.election_next(name=name) is None
