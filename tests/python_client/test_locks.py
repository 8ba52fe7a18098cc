"""Locks, and requests that a program makes itself."""

import pytest
import quorate
from rig import ROOT, run


@pytest.fixture
def client(cluster):
    return quorate.Client(cluster.endpoints)


def test_a_lock_of_any_name_protects_what_is_written_under_it(client):
    def write(fence):
        return client.request("PUT", "/v1/kv/report", "done", headers={"quorate-fence": fence})[0]

    for name in ["jobs/a", "50%", "a%20b", "100%25", "grün und blau"]:
        with client.lock(name) as lock:
            _, row = client.request("GET", lock.path)
            as_answered = f"{lock.fence}@{name}/{row['holders'][0]['lease']}".encode()
            assert (write(lock.token), write(as_answered)) == (200, 200), name
        assert (write(lock.token), write(as_answered)) == (412, 412), name


def test_a_lock_that_somebody_broke_ends_its_block_with_an_exception(client):
    with pytest.raises(quorate.Lost, match="a fire"), client.lock("broken") as lock:
        assert client.request("DELETE", f"{lock.path}?break=a%20fire")[0] == 200


def test_keyspaces_without_operation_ids_are_written_all_the_same(client, cluster):
    cluster[0].insist("keyspace", "create", "registers", "--prefix", "quorum/", "--replication", "quorum")
    assert client.request("PUT", "/v1/kv/quorum/a", "hello", timeout=60)[0] == 200
    assert client.request("GET", "/v1/kv/quorum/a") == (200, "hello")
    client.put("quorum/a", "again")
    assert client.get("quorum/a") == b"again"


def test_writes_by_the_gateway_of_etcd_are_done_once(client):
    assert client.request("POST", "/v3/kv/put", '{"key": "YQ==", "value": "YQ=="}')[0] == 200
    assert client.entry("a").version == 1


def test_the_example_shows_that_a_late_write_is_refused(cluster):
    run("python3", ROOT / "clients/python/examples/late_write.py", cluster[0].address)
