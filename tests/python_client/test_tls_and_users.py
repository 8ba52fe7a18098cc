"""The blocking client on a real node with TLS and users."""

import pytest
import quorate
from rig import b64


def connect(node, **login):
    return quorate.Client(node.address, tls=node.context, **login)


def test_a_node_is_not_trusted_with_another_ca_or_name(tls_node):
    for client in (quorate.Client(tls_node.url), quorate.Client(f"localhost:{tls_node.port}", tls=tls_node.context)):
        with pytest.raises(quorate.Unreachable, match="CERTIFICATE_VERIFY_FAILED"):
            client.get("a")


def test_fenced_writes_are_refused_once_the_lock_is_over(tls_node):
    client, key = connect(tls_node), b"50% \xff?"
    with client.lock("a b") as lock:
        for value in (b"", b'{"a": 1}', b"\xff"):
            lock.fenced().put(key, value)
            assert client.get(key) == value
        assert client.fenced(lock.token).delete(key)
    with pytest.raises(quorate.Lost):
        lock.fenced().put(key, "late")
    with pytest.raises(quorate.Refused):
        client.fenced("").put(key, "unfenced")
    assert client.get(key) is None


def test_an_observer_sees_each_leader_and_that_nobody_leads(tls_node):
    client = connect(tls_node)
    leaders = client.observe("primary")
    assert next(leaders) is None
    for value in ("db1", ""):
        with client.lock("primary", value=value) as lead:
            seen = next(leaders)
            assert (seen.value, seen.fence) == (value.encode(), lead.fence)
        assert next(leaders) is None


def test_a_client_logs_in_whenever_that_becomes_necessary(tls_node):
    app = connect(tls_node, user="app", password="a")
    tls_node.call("auth/user/add", name="app", password="a")
    tls_node.call("auth/role/add", name="app")
    tls_node.call("auth/user/grant", user="app", role="app")
    tls_node.call("auth/role/grant", name="app", perm={"permType": "READWRITE", "key": b64("app/"), "range_end": b64("app0")})
    with app.lock("app/job", duration=60, value="me") as lock:
        tls_node.cluster.enable_auth()
        assert app.leader("app/job").value == b"me"
        tls_node.call("auth/user/changepw", name="app", password="a")  # ends the token
        lock.fenced().put("app/report", "done")
        with pytest.raises(quorate.Held):
            app.lock("app/job").acquire(wait=0)
    assert app.leader("app/job") is None
    for client, error in [(app, quorate.PermissionDenied), (connect(tls_node), quorate.Unauthenticated)]:
        with pytest.raises(error):
            client.get("other")
        with pytest.raises(error):
            client.leader("other")
        with pytest.raises(error):
            client.lock("other").acquire()
    with pytest.raises(quorate.Unauthenticated):
        connect(tls_node, user="app", password="wrong").get("app/report")
