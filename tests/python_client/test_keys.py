"""Keys, transactions, watches and leases."""

import asyncio
import concurrent.futures
import itertools
import queue
import ssl
import time

import pytest
import quorate
import quorate.aio
from quorate import Compare, Delete, Get, Put
from rig import PATIENCE_S, Cluster, until

ODD_KEYS = [b"a b", b"50%25", b"/a//b/../c", b"x?y=1&z+#", "grün".encode(), b"\xff\xff", b"\0\n"]


@pytest.fixture
def client(node):
    return quorate.Client(node.address)


def taken(watch, count):
    return [(change.key, change.entry and change.entry.value) for change in itertools.islice(watch, count)]


def test_keys_and_values_are_any_bytes(client):
    for key in ODD_KEYS:
        with client.watch(key) as watch:
            revision = client.put(key, key)
            assert client.entry(key) == quorate.Entry(key, key, revision, revision, 1, None)
            assert client.entries(key).entries == client.transaction(then=[Get(key, prefix=True)]).answers[0] == [client.entry(key)]
            assert (client.delete(key), client.delete(key), client.get(key)) == (True, False, None)
            assert taken(watch, 2) == [(key, key), (key, None)]
    client.put("empty", "")
    assert client.get("empty") == b""


def test_a_listing_has_all_pages_and_a_prefix_is_deleted_whole(client):
    keys = [f"many/{number:04}".encode() for number in range(2500)]
    for at in range(0, len(keys), 100):
        last = client.transaction(then=[Put(key, "") for key in keys[at : at + 100]])
    listing = client.entries("many/")
    assert ([entry.key for entry in listing.entries], listing.revision) == (keys, last.revision)
    client.put("many0", "the first key after the prefix")
    assert client.delete_prefix("many/") == len(keys)
    assert [entry.key for entry in client.entries("").entries] == [b"many0"]


def test_mistakes_are_refused_before_anything_is_sent():
    client = quorate.Client("ftp://nowhere")
    for kind, mistake in [
        (ValueError, lambda: client.delete_prefix("")),
        (ValueError, lambda: client.lease(0.5)),
        (ValueError, lambda: client.transaction([Compare("a", "size", "=", 1)])),
        (TypeError, lambda: client.transaction([Compare("a", "value", "=", 1)])),
        (TypeError, lambda: client.put("a", 7)),
    ]:
        with pytest.raises(kind):
            mistake()


def test_a_transaction_takes_one_branch_and_answers_each_operation(client):
    create = ([Compare("owner", "version", "=", 0)], [Put("owner", "ann"), Delete("old/", prefix=True)], [Get("owner"), Get("nobody")])
    client.put("old/1", "")
    first = client.transaction(*create)
    assert (first.succeeded, first.answers) == (True, [None, 1])
    second = client.transaction(*create)
    assert (second.succeeded, second.answers) == (False, [[client.entry("owner")], []])
    for field, operand in [("value", "ann"), ("revision", first.revision), ("created", first.revision), ("version", 1), ("lease", 0)]:
        holds = [client.transaction([Compare("owner", field, operator, operand)]).succeeded for operator in ("=", "!=", "<", ">")]
        assert holds == [True, False, False, False], field


def test_compare_and_set_loses_no_increment(client):
    def increment(_):
        while True:
            entry = client.entry("counter")
            count, revision = (int(entry.value), entry.revision) if entry else (0, 0)
            if client.compare_and_set("counter", str(count + 1), revision):
                return

    with concurrent.futures.ThreadPoolExecutor(4) as threads:
        list(threads.map(increment, range(40)))
    assert client.get("counter") == b"40"


def test_the_endpoints_come_from_the_environment_unless_they_are_given(node, monkeypatch):
    monkeypatch.setenv("QUORATE_ENDPOINTS", f"ftp://nowhere, {node.url}")
    quorate.Client().put("a", "1")
    assert asyncio.run(quorate.aio.Client().get("a")) == b"1"
    assert quorate.Client(node.address).node_count == 1


def test_a_watch_goes_on_from_a_listing_and_says_when_history_is_forgotten(client, node):
    client.put("jobs/1", "listed")
    listing = client.entries("jobs/")
    client.put("jobs/2", "between")
    with client.watch("jobs/", prefix=True, after=listing.revision) as watch:
        last = client.put("jobs/3", "after")
        assert taken(watch, 2) == [(b"jobs/2", b"between"), (b"jobs/3", b"after")]
    assert list(watch) == []
    node.quorate("compact", last)
    with pytest.raises(quorate.Compacted):
        next(client.watch("jobs/", prefix=True, after=1))


def test_another_thread_ends_a_watch(client):
    watch = client.watch("job")
    client.put("jobs", "another key")
    client.put("job", "this key")
    assert taken(watch, 1) == [(b"job", b"this key")]
    with concurrent.futures.ThreadPoolExecutor(1) as thread:
        rest = thread.submit(list, watch)
        until("the thread waits", rest.running)
        watch.close()
        assert rest.result(timeout=10) == []


@pytest.mark.parametrize("fault", ["kill", "pause"])
def test_a_watch_and_a_lease_outlive_their_node(cluster, fault, monkeypatch):
    monkeypatch.setattr("quorate.node.STREAM_SILENCE_MAX_S", 2)
    client = quorate.Client(cluster.endpoints)
    writer = quorate.Client(cluster.addresses[1:])
    with client.lease(10) as lease, client.watch("n/", prefix=True) as watch:
        client.put("alive", "", lease.id)
        writer.transaction(then=[Put("n/1", "a"), Put("n/2", "a")])
        assert taken(watch, 1) == [(b"n/1", b"a")]
        getattr(cluster[0], fault)()
        failed = time.monotonic()
        until("a write succeeds", lambda: writer.compare_and_set("n/3", "b", 0) or writer.get("n/3"), despite=(quorate.Unreachable,))
        writer.delete("n/1")
        assert taken(watch, 3) == [(b"n/2", b"a"), (b"n/3", b"b"), (b"n/1", None)]
        until("another node renews the lease", lambda: lease.check() or lease.staleness() < time.monotonic() - failed)
    assert writer.get("alive") is None


def test_a_lease_keeps_its_keys_for_longer_than_its_duration(client):
    with client.lease(2) as lease:
        client.put("alive", "yes", lease.id)
        time.sleep(3)
        assert client.entry("alive").lease == lease.id
    assert (client.get("alive"), lease.remaining()) == (None, 0)
    with pytest.raises(quorate.Refused, match="lease not found"):
        client.put("alive", "again", lease.id)


@pytest.mark.parametrize("why", ["revoked", "no node answered"])
def test_the_holder_hears_that_its_lease_is_lost(client, node, why):
    heard = queue.Queue()
    with pytest.raises(quorate.Lost, match=why), client.lease(2) as lease:
        lease.on_failure(heard.put)
        if why == "revoked":
            node.call("lease/revoke", ID=lease.id)
        else:
            node.kill()
        assert why in heard.get(timeout=PATIENCE_S)


def test_all_of_it_works_with_tls_and_a_user(binary, folder, ca):
    cluster = Cluster(binary, folder, 1)
    cluster.use_tls(ca)
    cluster.up().enable_auth("secret")
    tls = ssl.create_default_context(cafile=ca.cert())
    with pytest.raises(quorate.Unauthenticated):
        quorate.Client(cluster.endpoints, tls=tls).watch("a")
    client = quorate.Client(cluster.endpoints, tls=tls, user="root", password="secret")
    with client.watch("a") as watch:
        with client.lease(2) as lease:
            client.put("a", "1", lease.id)
            granted = time.monotonic()
            until("the lease is renewed", lambda: lease.staleness() < time.monotonic() - granted)
        assert taken(watch, 2) == [(b"a", b"1"), (b"a", None)]


def test_asyncio_loses_no_change_when_a_wait_is_cancelled(node):
    async def main():
        client = quorate.aio.Client(node.address)
        async with await client.watch("a/", prefix=True) as watch:
            with pytest.raises(asyncio.TimeoutError):
                await asyncio.wait_for(watch.__anext__(), 0.1)
            async with await client.lease() as lease:
                revision = await client.put("a/1", "leased", lease.id)
                assert (await client.entries("a/")).entries == [await client.entry("a/1")]
            assert await client.compare_and_set("a/1", "late", revision) is None
            assert [(await watch.__anext__()).entry is None for _ in range(2)] == [False, True]
        assert [change async for change in watch] == []

    asyncio.run(main())
