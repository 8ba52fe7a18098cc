"""Calls every RPC and route as four users, through every API, for keys on the node itself and for keys that it has to forward.

A row names the first of USERS who may send its request. Those before must be refused. The others must succeed or, where the request
would do harm and is therefore aimed at nothing, get the error in the row. An RPC or a route without a row fails a test.
"""

from __future__ import annotations

import re
from contextlib import ExitStack, closing
from typing import Any

import pytest
from rig import Cluster, b64, until

from .apis import APIS, RPCS, outcome, over_grpc, over_json
from .users import DENIED, INVALID, LOGIN, OK, Users, password, settled

pytestmark = pytest.mark.needs("protoc")

# No credentials; no permissions; one key, one key to write only, and one prefix for locks; everything.
USERS = ANYBODY, USER, OWNER, ROOT = "anybody", "user", "owner", "root"
# The node that is asked has no part in the keyspace `far`. Each prefix has a lease with the owner's key, and one with a foreign key.
LEASES = {"": (1, 2), "far/": (3, 4)}
NO_USER, NO_ROLE, NO_MEMBER = "user name not found", "role name not found", "member not found"
Row = tuple[Any, ...]


def key_rpcs(at: str) -> list[Row]:
    mine, other, drop = ({"key": b64(at + key)} for key in ("mine", "other", "drop"))
    own, foreign = LEASES[at]
    beyond = {**mine, "range_end": b64(at + "minf")}
    writes = [
        ("Put", mine, OWNER), ("Put", other, ROOT), ("Put", drop, OWNER), ("Put", {**drop, "prev_kv": True}, ROOT),
        ("Put", {**mine, "prev_kv": True, "lease": own}, OWNER), ("Put", {**mine, "lease": foreign}, ROOT),
        ("DeleteRange", drop, OWNER), ("DeleteRange", {**drop, "prev_kv": True}, ROOT), ("DeleteRange", beyond, ROOT),
    ]
    reads = [(mine, OWNER), (other, ROOT), (drop, ROOT), (beyond, ROOT), *([] if at else [({**mine, "range_end": b64("\0")}, ROOT)])]
    rows: list[Row] = [*writes, *(("Range", *read) for read in reads)]
    fields = {"Put": "request_put", "DeleteRange": "request_delete_range", "Range": "request_range"}
    # Each of them again, nested in a branch that is not taken.
    rows += [("Txn", {"failure": [{"request_txn": {"success": [{fields[rpc]: message}]}}]}, who) for rpc, message, who in rows]
    for keys, who in reads:
        rows += [("Txn", {"compare": [keys]}, who), ("Watch", {"create_request": keys}, who), ("RangeStream", keys, who)]
    for lease, who in ((own, OWNER), (foreign, ROOT)):
        rows += [("LeaseKeepAlive", {"ID": lease}, who), ("LeaseTimeToLive", {"ID": lease, "keys": True}, who)]
    for queue, lease, who in ((at + "q/e", own, OWNER), (at + "r/e", foreign, ROOT)):
        name, gone = {"name": b64(queue)}, {"key": b64(queue + "/ff")}
        leader = {"leader": {**name, **gone, "rev": 1}}
        rows += [
            ("Lock", {**name, "lease": lease}, who), ("Campaign", {**name, "lease": lease}, who), ("Leader", name, who), ("Observe", name, who),
            ("Unlock", gone, who), ("Proclaim", leader, who, "not leader"), ("Resign", leader, who),
        ]
    return [*rows, ("Lock", {"name": b64(at + "q/f"), "lease": foreign}, ROOT), ("LeaseTimeToLive", {"ID": foreign}, USER)]


OTHER_RPCS: list[Row] = [
    ("Txn", {}, ANYBODY), ("Compact", {"revision": 10**9}, ROOT, "future revision"),
    ("LeaseGrant", {"TTL": 600}, USER), ("LeaseRevoke", {"ID": 99}, USER, "lease not found"), ("LeaseLeases", {}, ROOT),
    ("MemberList", {}, USER), ("MemberAdd", {}, ROOT, "URL"), ("MemberRemove", {"ID": 99}, ROOT, NO_MEMBER),
    ("MemberUpdate", {"ID": 99}, ROOT, NO_MEMBER), ("MemberPromote", {"ID": 99}, ROOT, NO_MEMBER),
    ("Status", {}, USER), ("Alarm", {}, USER), ("Alarm", {"action": "DEACTIVATE"}, ROOT), ("Alarm", {"action": "ACTIVATE"}, ROOT),
    ("Defragment", {}, ROOT), ("Hash", {}, ROOT), ("HashKv", {}, ROOT), ("Snapshot", {}, ROOT),
    ("MoveLeader", {"targetID": 99}, ROOT, "transferee"), ("Downgrade", {}, ROOT, "invalid downgrade target version"),
    ("AuthEnable", {}, ROOT), ("AuthStatus", {}, ANYBODY), ("Authenticate", {"name": USER, "password": password(USER)}, ANYBODY),
    ("UserAdd", {"name": USER}, ROOT, "already exists"), ("UserGet", {"name": OWNER}, OWNER), ("UserList", {}, ROOT),
    ("UserDelete", {"name": ROOT}, ROOT, "invalid auth management"), ("UserChangePassword", {"name": "x"}, ROOT, NO_USER),
    ("UserGrantRole", {"user": OWNER, "role": "x"}, ROOT, NO_ROLE), ("UserRevokeRole", {"name": OWNER, "role": "x"}, ROOT, "not granted"),
    ("RoleAdd", {}, ROOT, "role name is empty"), ("RoleGet", {"role": OWNER}, OWNER), ("RoleList", {}, ROOT),
    ("RoleDelete", {"role": "x"}, ROOT, NO_ROLE), ("RoleGrantPermission", {"name": OWNER}, ROOT, "permission not given"),
    ("RoleRevokePermission", {"role": OWNER}, ROOT, "not granted"), ("AuthDisable", {}, ROOT),
    ("HealthCheck", {}, ANYBODY), ("HealthWatch", {}, ANYBODY),
]


RANGE_ROUTES = ("GET /v1/kv", "DELETE /v1/kv", "GET /v1/keys/count", "GET /v1/watch")


def key_routes(at: str) -> list[Row]:
    own, foreign = LEASES[at]
    rows: list[Row] = []
    for key, below, lease, who in ((at + "mine", at + "q/", own, OWNER), (at + "other", at + "r/", foreign, ROOT)):
        rows += [
            (f"PUT /v1/kv/{key}", "a-value", who), (f"GET /v1/kv/{key}", None, who), (f"DELETE /v1/kv/{key}", None, who),
            (f"PUT /v1/kv/{at}mine?lease={lease}", "a-value", who), ("POST /v1/txn", {"else": [f"get {key}"]}, who),
            (f"GET /v1/kv?prefix={below}", None, who), (f"GET /v1/watch?prefix={below}", None, who),
            (f"DELETE /v1/kv?prefix={below}none", None, who), (f"GET /v1/kv?prefix={below}&serializable=true", None, who),
            *((f"{route}?from={below}x&range_end={below}y", None, who) for route in RANGE_ROUTES),
            (f"GET /v1/keys?prefix={below}&delimiter=/", None, who), (f"GET /v1/keys?prefix={below}&search=e", None, who),
            (f"GET /v1/keys/count?prefix={below}", None, who), (f"GET /v1/history/{key}", None, who), (f"GET /v1/leases/{lease}", None, who),
            *((f"GET /v1/{route}?prefix={below}&keyspace={at[:-1] or 'default'}", None, who) for route in ("kv", "watch")),
            (f"POST /v1/locks/{below}l", {"shared": True}, who), (f"GET /v1/locks/{below}l", None, who),
            (f"GET /v1/locks?prefix={below}", None, who), (f"DELETE /v1/locks/{below}l?lease=99", None, who),
            (f"DELETE /v1/locks/{below}free?break=why", None, who, "nobody has"),
            (f"DELETE /v1/locks/{below}l?break=why&fence=1", None, who, "412"),
            (f"POST /v1/leases/{lease}/renew", None, who), (f"GET /v1/versions?prefix={below}", None, who),
            (f"PUT /v1/locks/{at}q/l?lease={lease}&fence=1", None, who, "lock is lost"),
            (f"POST /v1/locks/{at}q/l", {"shared": True, "lease": str(lease), "duration_ms": 600_000}, who),
        ]
        base = f"/v1/versions/{below}v"
        rows += [(f"PUT {base}", "a-value", who), (f"GET {base}", None, who), (f"DELETE {base}?before=1", None, who)]
    # Ranges of which the owner has only the beginning, and a key that it may write but not read.
    rows += [(f"{route}?from={at}q/z&range_end={at}q1", None, ROOT) for route in RANGE_ROUTES]
    rows += [(f"DELETE /v1/kv?prefix={at}drop", None, ROOT), (f"PUT /v1/kv/{at}drop", "a-value", OWNER)]
    rows += [(f"PUT /v1/kv/{at}drop?previous=true", "a-value", ROOT), (f"DELETE /v1/kv/{at}drop?previous=true", None, ROOT)]
    return rows


GRANT = "grants?verb=see&resource=node&name=1"
# The owner may change the machine `mine` and the activity `mine`.
NAP = {"definition": {"StartAt": "Nap", "States": {"Nap": {"Type": "Wait", "Seconds": 600, "End": True}}}}
CHORE = {"Type": "Task", "Resource": "arn:aws:states:us-east-1:000000000000:activity:mine", "End": True}
LIVE = {"routingConfiguration": [{"stateMachineVersionArn": 1, "weight": 100}]}
WORKFLOW_ROUTES: list[Row] = [
    *((f"POST /v1/definitions/{verb}", NAP, USER) for verb in ("validate", "graph", "test")),
    *((f"GET /v1/{everything}", None, ROOT) for everything in ("workflows", "activities", "executions", "executions/count", "operations?resource=r")),
    ("GET /v1/executions?status=parked", None, ROOT), ("PUT /v1/workflows/other", NAP, ROOT), ("PUT /v1/activities/other", None, ROOT),
    ("PUT /v1/workflows/mine", NAP, OWNER), ("PATCH /v1/workflows/mine", NAP, OWNER), ("PUT /v1/activities/mine", None, OWNER),
    ("PUT /v1/workflows/mine/schedules/s", {"cron": "0 0 1 1 *"}, OWNER), ("PATCH /v1/workflows/mine/schedules/s", {"paused": True}, OWNER),
    ("DELETE /v1/workflows/mine/schedules/s", None, OWNER),
    ("PUT /v1/workflows/mine/triggers/t", {"prefix": "q/"}, OWNER), ("DELETE /v1/workflows/mine/triggers/t", None, OWNER),
    *((f"PUT /v1/{policy}", {}, OWNER) for policy in ("workflows/mine/limit", "workflows/mine/retention", "activities/mine/limit")),
    ("POST /v1/workflows/mine/versions", None, OWNER),
    *((f"{method} /v1/workflows/mine/aliases/live", body, OWNER) for method, body in (("PUT", LIVE), ("PATCH", LIVE), ("GET", None), ("DELETE", None))),
    *((f"GET /v1/workflows/mine{part}", None, OWNER) for part in ("", "/graph", "/schedules", "/versions", "/aliases", "/triggers", "/policy", "/builds")),
    ("POST /v1/workflows/mine/builds", {"build": "b"}, OWNER, "409"), ("GET /v1/executions/mine:gone/journal", None, OWNER, "404"),
    ("POST /v1/tasks/exchange", {"builds": ["mine/b"]}, OWNER), ("POST /v1/tasks/exchange", {"builds": ["mine/b", "other/b"]}, ROOT),
    ("POST /v1/definitions/test-state", {**NAP, "stateName": "Nap"}, ROOT),
    ("POST /v1/definitions/test-state", {"definition": CHORE, "mock": {"result": "1"}}, USER),
    ("POST /v1/task-tokens/succeed", {"taskToken": "none", "output": {}}, USER, "400"),
    *((f"POST /v1/task-tokens/{verb}", {"taskToken": "none"}, USER, "400") for verb in ("fail", "heartbeat")),
    ("GET /v1/map-runs/arn:aws:states:us-east-1:000000000000:mapRun:mine%2Flabel:1", None, OWNER, "404"),
    ("POST /v1/workflows/mine/executions", {"name": "e"}, OWNER), ("POST /v1/workflows/mine/run", None, OWNER, "409"),
    *((f"GET /v1/executions{part}?machine={name}", None, who) for part in ("", "/count") for name, who in (("mine", OWNER), ("other", ROOT))),
    *((f"GET /v1/executions/mine:e{part}", None, OWNER) for part in ("", "/machine", "/history", "/graph", "/visits?state=Nap", "/map-runs")),
    ("POST /v1/executions/mine:e/signals", {"name": "go"}, OWNER), ("DELETE /v1/executions/mine:gone", None, OWNER, "404"),
    *((f"POST /v1/executions/mine:e/{verb}", None, OWNER, "409") for verb in ("redrive", "park")), ("POST /v1/executions/mine:e/stop", None, OWNER),
    # Each part of a batch is permitted by itself, which tests/workflows checks.
    *((f"POST /v1/executions/{verb}", {"executions": []}, USER) for verb in ("start", "stop", "redrive")),
    ("GET /v1/activities/mine", None, OWNER), ("GET /v1/activities/mine/queue", None, OWNER), ("GET /v1/activities/mine/policy", None, OWNER),
    ("POST /v1/tasks/exchange", {"reports": [{"taskToken": "t"}]}, USER), ("POST /v1/tasks/exchange", {"activities": ["mine"]}, OWNER),
    ("POST /v1/tasks/exchange", {"activities": ["mine", "other"]}, ROOT),
    ("DELETE /v1/activities/mine", None, OWNER), ("DELETE /v1/workflows/mine", None, OWNER),
]
OTHER_ROUTES: list[Row] = [
    *((f"GET {page}", None, ANYBODY) for page in ("/version", "/livez", "/metrics", "/debug/vars", "/v1/openapi.json")),
    ("GET /v1/whoami", None, ANYBODY), ("GET /v1/keys?delimiter=/", None, ROOT), ("GET /v1/watch?keyspace=default&after=1000000", None, ROOT, "410"),
    ("GET /v1/leases", None, ROOT), ("DELETE /v1/leases/99", None, USER, "404"), ("POST /v1/leases", {"term_ms": 600_000}, USER),
    ("GET /v1/jlb", None, ROOT), ("GET /v1/jlb/flows/192.0.2.1:1", None, ROOT, "404"), ("DELETE /v1/jlb/machines/192.0.2.1", None, ROOT, "404"),
    *((f"POST /v1/jlb/machines/192.0.2.1/{change}", None, ROOT, "404") for change in ("drain", "undrain", "settings?weight=1")),
    ("DELETE /v1/jlb/machines/192.0.2.1/settings", None, ROOT, "404"),
    ("GET /v1/time", None, USER), ("GET /v1/events", None, ROOT), ("GET /v1/nodes", None, ROOT), ("POST /v1/nodes", {}, ROOT, "400"),
    *(("POST /v1/events", {"source": {"daemon": daemon, "name": "x"}, "events": []}, ROOT) for daemon in ("proxy", "jlb")),
    ("POST /v1/nodes/99/drain", None, ROOT, "404"), ("POST /v1/nodes/99/restore", None, ROOT, "404"), ("DELETE /v1/nodes/99", None, ROOT, "404"),
    ("GET /v1/traces", None, ROOT), ("POST /v1/traces", {"duration": "1h"}, ROOT, "400"), ("GET /v1/traces/x", None, ROOT, "404"),
    ("POST /v1/traces/x/stop", None, ROOT, "404"), ("DELETE /v1/traces/x", None, ROOT, "404"),
    *((f"GET /v1/traces/x/{part}", None, ROOT, "404") for part in ("requests", "diagram", "order?first=1&second=2")),
    ("POST /v1/tickets", {}, ROOT, "400"), ("GET /v1/ca", None, ROOT, "409"), ("POST /v1/ca/rotate", None, ROOT, "409"),
    *((f"GET /v1/{path}", None, ROOT) for path in ("status", "status/keyspaces", "status/round-trips", "figures")),
    ("GET /v1/figures/own", None, USER),
    ("GET /v1/alarms", None, USER), ("DELETE /v1/alarms", None, ROOT), ("GET /v1/stream?topics=locks&locks.prefix=q/", None, OWNER),
    *((f"GET /v1/stream?topics={topic}", None, ROOT) for topic in ("events", "figures", "nodes", "chains", "keyspaces", "status", "locks")),
    ("GET /v1/rebalance", None, ROOT), ("POST /v1/rebalance", {}, ROOT, "400"), ("POST /v1/keyspaces/absent/release", None, ROOT, "404"),
    ("GET /v1/chains", None, ROOT), ("POST /v1/chains/0/length", {}, ROOT, "400"), ("POST /v1/chains/0/head", {}, ROOT, "400"),
    ("POST /v1/chains/0/copies", {}, ROOT, "400"),
    ("GET /v1/settings", None, ROOT), ("PUT /v1/settings/quota_bytes", {}, ROOT, "400"), ("DELETE /v1/settings/quota_bytes", None, ROOT),
    ("GET /v1/log-level", None, ROOT), ("PUT /v1/log-level", {"level": "info"}, ROOT), ("DELETE /v1/log-level", None, ROOT),
    *WORKFLOW_ROUTES,
    ("GET /v1/workflow-shards", None, ROOT), ("POST /v1/workflow-shards", {"shards": 0}, ROOT, "409"),
    ("GET /v1/commits", None, ROOT), ("GET /v1/commits/x:0", None, ROOT, "404"), ("POST /v1/commits/x:0/resolve", {"as": "abort"}, ROOT, "404"),
    ("GET /v1/keyspaces", None, ROOT), ("GET /v1/keyspaces/far", None, ROOT), ("DELETE /v1/keyspaces/x", None, ROOT, "404"),
    ("POST /v1/keyspaces", {"name": "x", "prefix": "q/x", "replication": "x"}, ROOT, "400"),
    *((f"POST /v1/keyspaces/far/{change}", {}, ROOT, "400") for change in ("move", "compact", "shards")),
    ("POST /v1/keyspaces/far/compact", {"revision": 10**9}, ROOT, "future revision"),
    ("PUT /v1/services/web", {}, ROOT), ("PATCH /v1/services/web", {}, ROOT), ("GET /v1/services", None, ROOT), ("GET /v1/services/web", None, ROOT),
    *((f"GET /v1/{path}", None, ROOT) for path in ("live-services", "live-services?settings_only=true", "services/web/live", "services/web/reports", "proxies")),
    *((f"{method} /v1/services/web/targets/127.0.0.1:9", {}, ROOT) for method in ("PUT", "PATCH", "DELETE")), ("DELETE /v1/services/web", None, ROOT),
    ("GET /v1/roles/owner/grants", None, OWNER), (f"PUT /v1/roles/owner/{GRANT}", None, ROOT), (f"DELETE /v1/roles/owner/{GRANT}", None, ROOT),
    ("GET /v1/users/owner/access-keys", None, OWNER), ("POST /v1/users/owner/access-keys", None, ROOT),
    ("DELETE /v1/users/owner/access-keys?id=x", None, ROOT, "404"),
    ("POST /v1/login", {"name": USER, "password": password(USER)}, ANYBODY), ("GET /v1/auth", None, ANYBODY), ("POST /v1/auth/enable", None, ROOT),
    ("GET /v1/users", None, ROOT), ("POST /v1/users", {"name": USER}, ROOT, "already exists"), ("GET /v1/users/owner", None, OWNER),
    ("DELETE /v1/users/x", None, ROOT, NO_USER), ("PUT /v1/users/owner/password", {"password": ""}, ROOT, "400"),
    ("PUT /v1/users/owner/roles?role=x", None, ROOT, NO_ROLE), ("DELETE /v1/users/owner/roles?role=x", None, ROOT, "not granted"),
    ("GET /v1/roles", None, ROOT), ("POST /v1/roles", {"name": USER}, ROOT, "already exists"), ("GET /v1/roles/owner", None, OWNER),
    ("DELETE /v1/roles/x", None, ROOT, NO_ROLE), ("PUT /v1/roles/owner/permissions?access=read&key=x", None, ROOT),
    ("DELETE /v1/roles/owner/permissions?key=x", None, ROOT), ("POST /v1/auth/disable", None, ROOT), ("GET /v1/audit", None, ROOT),
    ("GET /v1/backups", None, ROOT), ("GET /v1/backups/schedules", None, ROOT), ("POST /v1/snapshot", None, ROOT), ("POST /v1/debug/bundle", None, ROOT),
]
#: A stream has no end.
UNREAD = ("GET /v1/stream",)
RPC_ROWS = [*key_rpcs(""), *key_rpcs("far/"), *OTHER_RPCS]
ROUTE_ROWS = [*key_routes(""), *key_routes("far/"), *OTHER_ROUTES]
RPC_CASES = [
    pytest.param(api, rpc, message, verdict, id=f"{number}-{rpc}-{api.__name__}")
    for number, (rpc, message, *verdict) in enumerate(RPC_ROWS)
    for api in (APIS if RPCS[rpc][2] else [over_grpc])
]


@pytest.fixture(scope="module")
def users(binary, module_folder):
    return prepared(Cluster(binary, module_folder).up(), far=3)


def prepared(cluster, far):
    """Gives a cluster all that the rows speak of. Only the node with the number `far` has the keyspace of that name."""
    users = Users(cluster)
    users.do("POST /v1/keyspaces", {"name": "far", "prefix": "far/", "replication": "local", "on": [far]})
    users.add(USER, OWNER, ROOT)
    for at, leases in LEASES.items():
        users.permit(OWNER, at + "mine")
        users.permit(OWNER, at + "drop", access="WRITE")
        users.permit(OWNER, at + "q/", at + "q0")
        for lease, queue in zip(leases, "qr"):
            users.do("POST /v3/lease/grant", {"ID": lease, "TTL": 3600})
            users.do(f"PUT /v1/kv/{at}{queue}/leased?lease={lease}", "a-value")
            users.do("POST /v3/election/campaign", {"name": b64(f"{at}{queue}/e"), "lease": lease})
    for resource in ("workflow", "activity"):
        users.do(f"PUT /v1/roles/{OWNER}/grants?verb=change&resource={resource}&name=mine")
    users.enable()
    return users


def expected(user, who, error=OK):
    return error if USERS.index(user) >= USERS.index(who) else LOGIN if user == ANYBODY else DENIED


def first_outcome(api, *arguments):
    def once():
        with closing(api(*arguments)) as answers:
            return outcome(next(answers))

    return settled(once)


def test_enabling_ends_an_open_watch(cluster):
    users = Users(cluster)
    users.add(ROOT)
    with closing(over_json(users, ANYBODY, "Watch", {"create_request": {"key": b64("mine")}})) as watch:
        next(watch)
        users.enable()
        assert LOGIN in outcome(next(watch))
        assert list(watch) == [], "a stream that can get no other watcher ends"


def test_every_rpc_has_a_row():
    assert set(RPCS) - {row[0] for row in RPC_ROWS} == set()


@pytest.mark.parametrize(("api", "rpc", "message", "verdict"), RPC_CASES)
def test_an_rpc_is_open_only_to_its_users(users, api, rpc, message, verdict):
    for user in USERS:
        assert expected(user, *verdict) in first_outcome(api, users, user, rpc, message), f"{message} as {user}"
    if rpc == "AuthDisable":
        users.tokens["old"] = users.tokens[ROOT]
        users.enable()
        assert INVALID in first_outcome(api, users, "old", "Txn", {}), "a token from before the disabling"


def test_every_route_has_a_row(users):
    # A test of the server shows that the description has exactly the routes that it serves.
    for path, methods in users.cluster[0].do("GET /v1/openapi.json").json()["paths"].items():
        pattern = re.sub(r"\{\w+\}", "[^/]+", path.replace("{key}", ".+"))
        for method in set(methods) - {"parameters"}:
            assert any(re.fullmatch(f"{method.upper()} {pattern}", row[0].split("?")[0]) for row in ROUTE_ROWS), f"{method} {path}"


@pytest.mark.parametrize("row", ROUTE_ROWS, ids=lambda row: row[0])
def test_a_route_is_open_only_to_its_users(users, row):
    request, body, *verdict = row
    statuses = {LOGIN: f'401 {{"error":"{LOGIN}', DENIED: f'403 {{"error":"{DENIED}'}
    for user in USERS:
        text = expected(user, *verdict)
        assert statuses.get(text, text) in users.ask(request, body, user), f"{body} as {user}"
    if request == "POST /v1/auth/disable":
        users.enable()


@pytest.mark.parametrize("at", LEASES, ids=["near", "far"])
def test_open_streams_end_with_their_permission_or_password(users, at):
    with ExitStack() as streams:
        watchers = [{"create_request": {"key": b64(at + key), "watch_id": number}} for number, key in ((1, "q/w"), (2, "mine"))]
        watches = [streams.enter_context(closing(api(users, OWNER, "Watch", *watchers))) for api in APIS]
        observers = [streams.enter_context(closing(api(users, OWNER, "Observe", {"name": b64(at + "q/e")}))) for api in APIS]
        events = streams.enter_context(users.open(f"GET /v1/watch?prefix={at}q/w", user=OWNER))
        assert {outcome(next(stream)) for stream in watches + watches + observers} == {OK}

        users.revoke(OWNER, at + "q/", at + "q0")
        for key in ("q/w", "mine"):
            users.do(f"PUT /v1/kv/{at}{key}", "a-value")
        for watch in watches:
            ended, event = next(watch), next(watch)
            assert (ended["watch_id"], outcome(ended)) == ("1", f"rpc error: code = PermissionDenied desc = etcdserver: {DENIED}")
            assert event["watch_id"] == "2" and "events" in event, "the other watcher goes on"
        for observer in observers:
            assert DENIED in outcome(next(observer))
        text = events.read().decode()
        assert DENIED in text and "a-value" not in text

        users.auth("user/changepw", name=OWNER, password=password(OWNER))
        for watch in watches:
            assert INVALID in outcome(next(watch))
    users.log_in(OWNER)
    users.permit(OWNER, at + "q/", at + "q0")


@pytest.mark.parametrize("at", LEASES, ids=["near", "far"])
def test_a_user_revokes_only_leases_on_keys_that_it_may_write(users, at):
    own, foreign = LEASES[at]
    for api in APIS:
        assert DENIED in first_outcome(api, users, OWNER, "LeaseRevoke", {"ID": foreign})
    assert DENIED in users.ask(f"DELETE /v1/locks/{at}q/l?lease={foreign}", user=OWNER)
    assert DENIED in users.ask(f"DELETE /v1/leases/{foreign}", user=OWNER)
    assert first_outcome(over_grpc, users, OWNER, "LeaseRevoke", {"ID": own}) == OK


@pytest.mark.parametrize("at", LEASES, ids=["near", "far"])
def test_only_the_same_user_gets_a_remembered_answer(users, at):
    one, other, again = (users.do(f"PUT /v1/kv/{at}mine", "x", user, headers={"idempotency-key": "1"}) for user in (ROOT, OWNER, ROOT))
    assert one != other and one == again


@pytest.mark.parametrize("route", ["kv", "watch"])
def test_a_refusal_names_no_keyspace(users, route):
    for query in ("keyspace=default&prefix=far/", "keyspace=far", "keyspace=none"):
        assert DENIED in users.ask(f"GET /v1/{route}?{query}", user=USER)


def test_a_caller_is_told_who_it_is(users):
    assert users.do("GET /v1/whoami", user=ANYBODY) == {"authentication": True, "roles": [], "administrator": False}
    assert users.do("GET /v1/whoami", user=OWNER) == {"authentication": True, "user": OWNER, "roles": [OWNER], "administrator": False}
    assert users.do("GET /v1/whoami", user=ROOT)["administrator"]
    assert users.ask("GET /v1/whoami", user=ANYBODY, headers={"authorization": "expired"}).startswith("401")


def test_an_empty_transaction_that_would_enter_the_log_needs_a_login(users):
    assert LOGIN in users.ask("POST /v3/kv/txn", {}, ANYBODY, headers={"grpc-metadata-quorate-operation-id": "1"})


def test_a_message_that_waits_until_its_user_is_root_no_more_is_refused(users):
    audit = users.cluster[0].data / "audit.log"

    def late_body():
        parts = (f'"user":"{USER}"', '"what":"Snapshot"')
        until("the headers were checked", lambda: any(all(part in line for part in parts) for line in audit.read_text().splitlines()))
        users.auth("user/revoke", name=USER, role=ROOT)
        yield b"{}"

    users.auth("user/grant", user=USER, role=ROOT)
    assert DENIED in users.once("POST /v3/maintenance/snapshot", late_body(), USER)


def test_grants_open_only_the_keyspaces_and_nodes_that_they_name(users):
    for verb, resource, name in (("see", "keyspace", "far"), ("change", "keyspace", "team*"), ("change", "node", "2"), ("see", "node", "*")):
        users.do(f"PUT /v1/roles/owner/grants?verb={verb}&resource={resource}&name={name}")
    team = {"name": "team1", "prefix": "q/team/", "replication": "local"}
    for request, body, verdict in [
        ("GET /v1/keyspaces/far", None, OK), ("DELETE /v1/keyspaces/far", None, DENIED), ("GET /v1/keyspaces", None, DENIED),
        ("POST /v1/keyspaces", {**team, "prefix": "r/"}, DENIED), ("POST /v1/keyspaces", {**team, "name": "x"}, DENIED),
        ("POST /v1/keyspaces", team, OK), ("GET /v1/keyspaces/team1", None, OK), ("DELETE /v1/keyspaces/team1", None, OK),
        ("GET /v1/nodes", None, OK), ("POST /v1/nodes/2/restore", None, OK), ("POST /v1/nodes/1/restore", None, DENIED),
        ("POST /v1/nodes", {}, DENIED),
    ]:
        assert verdict in users.ask(request, body, OWNER), f"{request} {body}"


def test_no_log_and_no_page_shows_a_secret(users):
    """This test is the last one, so that the logs have all that the others did."""
    node = users.cluster[0]
    audit = node.data / "audit.access.log"
    assert DENIED in users.ask("POST /v1/nodes/3/restore", user=OWNER)
    until("the last refusal is in the audit log", lambda: "change node '3'" in audit.read_text())
    texts = {"the audit log": audit.read_text() + audit.with_name("audit.log").read_text(), "the log": node.said()}
    assert set(re.findall(r'"event":"(\w+)"', texts["the audit log"])) == {"refusal", "login", "change", "admin"}
    for request in (row[0] for row in OTHER_ROUTES if row[0].startswith("GET") and not row[0].startswith(UNREAD)):
        with users.open(request) as response:
            texts[request] = response.read().decode()
    for name, text in texts.items():
        assert [secret for secret in ("a-value", password(""), "$2b$", *users.tokens.values()) if secret in text] == [], name
