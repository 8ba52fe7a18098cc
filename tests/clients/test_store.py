"""Keys, transactions, watches and leases, in each client."""

import time

import pytest
from rig import Cluster, b64, until

from .drivers import fails

pytestmark = pytest.mark.needs("node", "npm")


def test_a_key_keeps_any_bytes_and_counts_its_changes(client, name):
    for key in (f"{name}/plain", f"{name}/../50% \xff?&#+\0"):
        assert client.key_entry(key=key) is None
        created = client.key_put(key=key, value="first")
        for version, value in enumerate(("", '{"a": 1}', "\xff\0"), 2):
            revision = client.key_put(key=key, value=value)
            assert client.key_entry(key=key) == {"key": key, "value": value, "revision": revision, "created": created, "version": version, "lease": None}
        assert [client.key_delete(key=key), client.key_delete(key=key)] == [True, False]


def test_compare_and_set_writes_only_at_the_revision(client, name):
    first = client.key_compare_and_set(key=name, value="1", revision=0)
    assert client.key_compare_and_set(key=name, value="2", revision=0) is None
    assert client.key_compare_and_set(key=name, value="3", revision=first) > first
    assert client.key_entry(key=name)["value"] == "3"


def test_a_listing_has_all_pages_and_a_prefix_ends_where_it_should(client, name):
    prefix = f"{name}\xff"
    keys = [f"{prefix}{number:04}" for number in range(1100)]
    for at in range(0, len(keys), 100):
        client.key_transaction(then=[["put", key, ""] for key in keys[at : at + 100]])
    after = client.key_put(key=name[:-1] + "y", value="the next key")
    listing = client.key_entries(key=prefix)
    assert ([entry["key"] for entry in listing["entries"]], listing["revision"]) == (keys, after)
    assert client.key_delete_prefix(key=prefix) == len(keys)


def test_a_transaction_takes_one_branch_and_answers_each_operation(client, name):
    a, b = f"{name}/a", f"{name}/b"
    revision = client.key_put(key=a, value="1")
    when = [[a, "value", "=", "1"], [a, "revision", "<", revision + 1], [a, "version", ">", 0], [a, "created", "!=", 0]]
    branches = {"then": [["put", b, "2"], ["delete", a], ["get_prefix", name]], "otherwise": [["get", a], ["delete_prefix", name]]}
    done = client.key_transaction(when=when, **branches)
    assert done == {"succeeded": True, "revision": revision + 1, "answers": [None, 1, [client.key_entry(key=b)]]}
    assert client.key_transaction(when=when, **branches) == {"succeeded": False, "revision": revision + 2, "answers": [[], 1]}


def test_a_watch_has_each_change_once_and_in_order(client, name):
    a, b = f"{name}/a", f"{name}/\xff"
    before = client.key_put(key=a, value="old")
    client.watch_open(key=a)
    both = client.key_transaction(then=[["put", a, "1\n\n"], ["put", b, "\xfe"]])["revision"]
    client.key_delete(key=a)
    client.watch_open(key=name, prefix=True, after=before)
    changes = [[a, "1\n\n", both], [b, "\xfe", both], [a, None, both + 1]]
    assert [client.watch_next(key=name) for _ in range(3)] == changes
    assert [client.watch_next(key=a) for _ in range(2)] == [changes[0], changes[2]]


def test_a_watch_says_that_its_history_is_compacted(client, shared, name):
    revisions = [client.key_put(key=name, value=value) for value in "1234"]
    shared.call("kv/compaction", revision=revisions[-1])
    with fails("Compacted"):
        client.watch_open(key=name, after=revisions[0])
        client.watch_next(key=name)


def test_a_lease_is_renewed_and_takes_its_keys_with_it(client, name):
    lease = client.lease_grant(seconds=2)
    client.lease_put(key=name, value="here")
    time.sleep(2.5)
    assert client.key_entry(key=name)["lease"] == lease
    client.lease_revoke()
    assert client.key_entry(key=name) is None


def test_a_holder_hears_that_its_lease_was_revoked(client, shared):
    shared.call("lease/revoke", ID=client.lease_grant(seconds=2))
    client.lease_await_loss()


def test_a_client_checks_the_certificate_and_logs_in_whenever_that_is_needed(start, language, binary, folder, ca):
    cluster = Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4")
    cluster.use_tls(ca)
    [node] = cluster.up()
    until("it has a feature level", lambda: node.metric("quorate_feature_level"))
    node.call("auth/user/add", name="app", password="a")
    node.call("auth/role/add", name="app")
    node.call("auth/user/grant", user="app", role="app")
    node.call("auth/role/grant", name="app", perm={"permType": "READWRITE", "key": b64("app")})
    client = start(language, node.url)
    with fails("Unreachable"):
        client.key_put(key="app", value="0")

    secure = {"endpoints": node.address, "ca": str(ca.cert())}
    client.connect(**secure, user="app", password="a")
    client.key_put(key="app", value="1")
    cluster.enable_auth()
    client.key_put(key="app", value="2")
    node.call("auth/user/changepw", name="app", password="a")  # ends the token
    assert client.key_entry(key="app")["version"] == 2
    with fails("PermissionDenied"):
        client.key_put(key="other", value="1")
    for login in ({}, {"user": "app", "password": "wrong"}):
        client.connect(**secure, **login)
        with fails("Unauthenticated"):
            client.key_entry(key="app")
