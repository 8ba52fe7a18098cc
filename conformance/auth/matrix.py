"""Calls every RPC and route as four users, through every API, for keys on the node itself and for keys that it has to forward.

A row names the first of USERS who may send its request. Those before must be refused. The others must succeed or, where the request
would do harm and is therefore aimed at nothing, get the error in the row. An RPC or a route without a row fails the check.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterator
from contextlib import ExitStack, closing
from typing import Any

from apis import APIS, RPCS, Answers, outcome, over_grpc, over_json
from rig import DENIED, INVALID, LOGIN, OK, Nodes, b64, check, main, password, settled, until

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
        rows += [("Txn", {"compare": [keys]}, who), ("Watch", {"create_request": keys}, who)]
        rows += [] if at else [("RangeStream", keys, who)]  # nodes do not forward it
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
    ("MoveLeader", {"targetID": 99}, ROOT, "transferee"), ("Downgrade", {}, ROOT, "no older version"),
    ("AuthEnable", {}, ROOT), ("AuthStatus", {}, ANYBODY), ("Authenticate", {"name": USER, "password": password(USER)}, ANYBODY),
    ("UserAdd", {"name": USER}, ROOT, "already exists"), ("UserGet", {"name": OWNER}, OWNER), ("UserList", {}, ROOT),
    ("UserDelete", {"name": ROOT}, ROOT, "invalid auth management"), ("UserChangePassword", {"name": "x"}, ROOT, NO_USER),
    ("UserGrantRole", {"user": OWNER, "role": "x"}, ROOT, NO_ROLE), ("UserRevokeRole", {"name": OWNER, "role": "x"}, ROOT, "not granted"),
    ("RoleAdd", {}, ROOT, "role name is empty"), ("RoleGet", {"role": OWNER}, OWNER), ("RoleList", {}, ROOT),
    ("RoleDelete", {"role": "x"}, ROOT, NO_ROLE), ("RoleGrantPermission", {"name": OWNER}, ROOT, "permission not given"),
    ("RoleRevokePermission", {"role": OWNER}, ROOT, "not granted"), ("AuthDisable", {}, ROOT),
    ("HealthCheck", {}, ANYBODY), ("HealthWatch", {}, ANYBODY),
]


def key_routes(at: str) -> list[Row]:
    own, foreign = LEASES[at]
    rows: list[Row] = []
    for key, below, lease, who in ((at + "mine", at + "q/", own, OWNER), (at + "other", at + "r/", foreign, ROOT)):
        rows += [
            (f"PUT /v1/kv/{key}", "a-value", who), (f"GET /v1/kv/{key}", None, who), (f"DELETE /v1/kv/{key}", None, who),
            (f"PUT /v1/kv/{at}mine?lease={lease}", "a-value", who), ("POST /v1/txn", {"else": [f"get {key}"]}, who),
            (f"GET /v1/kv?prefix={below}", None, who), (f"GET /v1/watch?prefix={below}", None, who),
            (f"POST /v1/locks/{below}l", {"shared": True}, who), (f"GET /v1/locks/{below}l", None, who),
            (f"GET /v1/locks?prefix={below}", None, who), (f"DELETE /v1/locks/{below}l?lease=99", None, who),
            (f"DELETE /v1/locks/{below}free?break=why", None, who, "nobody has"),
            (f"PUT /v1/locks/{at}q/l?lease={lease}&fence=1", None, who, "lock is lost"),
            (f"POST /v1/locks/{at}q/l", {"shared": True, "lease": str(lease), "duration_ms": 600_000}, who),
        ]
        if not at:  # nodes do not forward requests for versions
            base = f"/v1/versions/{below}v"
            rows += [(f"PUT {base}", "a-value", who), (f"GET {base}", None, who), (f"DELETE {base}?before=1", None, who)]
    return rows


GRANT = "grants?verb=see&resource=node&name=1"
OTHER_ROUTES: list[Row] = [
    *((f"GET {page}", None, ANYBODY) for page in ("/version", "/livez", "/metrics", "/debug/vars", "/v1/openapi.json")),
    ("GET /v1/time", None, USER), ("GET /v1/nodes", None, ROOT), ("POST /v1/nodes", {}, ROOT, "400"),
    ("POST /v1/nodes/99/drain", None, ROOT, "404"), ("POST /v1/nodes/99/restore", None, ROOT, "404"), ("DELETE /v1/nodes/99", None, ROOT, "404"),
    ("POST /v1/tickets", {}, ROOT, "400"), ("GET /v1/ca", None, ROOT, "409"), ("POST /v1/ca/rotate", None, ROOT, "409"),
    ("GET /v1/chains", None, ROOT), ("POST /v1/chains/0/length", {}, ROOT, "400"), ("POST /v1/chains/0/head", {}, ROOT, "400"),
    ("POST /v1/chains/0/copies", {}, ROOT, "400"),
    ("GET /v1/settings", None, ROOT), ("PUT /v1/settings/quota_bytes", {}, ROOT, "400"), ("DELETE /v1/settings/quota_bytes", None, ROOT),
    ("GET /v1/commits", None, ROOT), ("GET /v1/commits/x:0", None, ROOT, "404"), ("POST /v1/commits/x:0/resolve", {"as": "abort"}, ROOT, "404"),
    ("GET /v1/keyspaces", None, ROOT), ("GET /v1/keyspaces/far", None, ROOT), ("DELETE /v1/keyspaces/x", None, ROOT, "404"),
    ("POST /v1/keyspaces", {"name": "x", "prefix": "q/x", "replication": "x"}, ROOT, "400"),
    *((f"POST /v1/keyspaces/far/{change}", {}, ROOT, "400") for change in ("move", "compact", "shards")),
    ("PUT /v1/services/web", {}, ROOT), ("PATCH /v1/services/web", {}, ROOT), ("GET /v1/services", None, ROOT), ("GET /v1/services/web", None, ROOT),
    *((f"{method} /v1/services/web/targets/127.0.0.1:9", {}, ROOT) for method in ("PUT", "PATCH", "DELETE")), ("DELETE /v1/services/web", None, ROOT),
    ("GET /v1/roles/owner/grants", None, OWNER), (f"PUT /v1/roles/owner/{GRANT}", None, ROOT), (f"DELETE /v1/roles/owner/{GRANT}", None, ROOT),
    ("GET /v1/users/owner/access-keys", None, OWNER), ("POST /v1/users/owner/access-keys", None, ROOT),
    ("DELETE /v1/users/owner/access-keys?id=x", None, ROOT, "404"),
]


def prepare(nodes: Nodes) -> None:
    nodes.do("POST /v1/keyspaces", {"name": "far", "prefix": "far/", "replication": "local", "on": [3]})
    nodes.add_users(USER, OWNER, ROOT)
    for at, leases in LEASES.items():
        nodes.permit(OWNER, at + "mine")
        nodes.permit(OWNER, at + "drop", access="WRITE")
        nodes.permit(OWNER, at + "q/", at + "q0")
        for lease, key in zip(leases, ("q/leased", "r/leased")):
            nodes.do("POST /v3/lease/grant", {"ID": lease, "TTL": 600})
            nodes.do(f"PUT /v1/kv/{at}{key}?lease={lease}", "a-value")
    with closing(over_json(nodes, ANYBODY, "Watch", {"create_request": {"key": b64("mine")}})) as watch:
        next(watch)
        nodes.enable()
        check("a watch from before authentication was on", outcome(next(watch)), LOGIN)
        check("a stream that can get no other watcher ends", list(watch), [])


def expected(user: str, who: str, error: str = OK) -> str:
    return error if USERS.index(user) >= USERS.index(who) else LOGIN if user == ANYBODY else DENIED


def first(api: Callable[..., Answers], *arguments: Any) -> str:
    with closing(api(*arguments)) as answers:
        return outcome(next(answers))


def every_rpc(nodes: Nodes) -> None:
    rows = [*key_rpcs(""), *key_rpcs("far/"), *OTHER_RPCS]
    check("RPCs without a row", set(RPCS) - {row[0] for row in rows}, set())
    for rpc, message, *verdict in rows:
        for api in APIS if RPCS[rpc][2] else [over_grpc]:
            for user in USERS:
                check(f"{rpc} {message} {api.__name__} as {user}", settled(first, api, nodes, user, rpc, message), expected(user, *verdict))
            if rpc == "AuthDisable":
                nodes.tokens["old"] = nodes.tokens[ROOT]
                nodes.enable()
                check("a token from before the disabling", settled(first, api, nodes, "old", "Txn", {}), INVALID)


def every_route(nodes: Nodes) -> None:
    rows = [*key_routes(""), *key_routes("far/"), *OTHER_ROUTES]
    # A test of the server shows that the description has exactly the routes that it serves.
    for path, methods in nodes.do("GET /v1/openapi.json")["paths"].items():
        pattern = re.sub(r"\{\w+\}", "[^/]+", path.replace("{key}", ".+"))
        for method in set(methods) - {"parameters"}:
            check(f"a row for {method} {path}", any(re.fullmatch(f"{method.upper()} {pattern}", row[0].split("?")[0]) for row in rows), True)
    statuses = {LOGIN: f'401 {{"error":"{LOGIN}', DENIED: f'403 {{"error":"{DENIED}'}
    for request, body, *verdict in rows:
        for user in USERS:
            text = expected(user, *verdict)
            check(f"{request} {body} as {user}", nodes.ask(request, body, user), statuses.get(text, text))


def open_watches(nodes: Nodes) -> None:
    for at in LEASES:
        with ExitStack() as streams:
            watchers = [{"create_request": {"key": b64(at + key), "watch_id": number}} for number, key in ((1, "q/w"), (2, "mine"))]
            watches = [streams.enter_context(closing(api(nodes, OWNER, "Watch", *watchers))) for api in APIS]
            observers = [streams.enter_context(closing(api(nodes, OWNER, "Observe", {"name": b64(at + "q/e")}))) for api in APIS]
            events = streams.enter_context(nodes.open(f"GET /v1/watch?prefix={at}q/w", user=OWNER))
            check("the streams begin", {outcome(next(stream)) for stream in watches + watches + observers}, {OK})
            nodes.revoke(OWNER, at + "q/", at + "q0")
            for key in ("q/w", "mine"):
                nodes.do(f"PUT /v1/kv/{at}{key}", "a-value")
            for watch in watches:
                ended, event = next(watch), next(watch)
                reason = f"rpc error: code = PermissionDenied desc = etcdserver: {DENIED}"
                check("the watcher ends with its permission", (ended["watch_id"], outcome(ended)), ("1", reason))
                check("the other watcher goes on", (event["watch_id"], "events" in event), ("2", True))
            for observer in observers:
                check("the observer ends", outcome(next(observer)), DENIED)
            text = events.read().decode()
            check("the events end", (DENIED in text, "a-value" in text), (True, False))
            nodes.auth("user/changepw", name=OWNER, password=password(OWNER))
            for watch in watches:
                check("a new password ends the other watcher", outcome(next(watch)), INVALID)
        nodes.log_in(OWNER)
        nodes.permit(OWNER, at + "q/", at + "q0")


def revocations_and_operation_ids(nodes: Nodes) -> None:
    for at, (own, foreign) in LEASES.items():
        for api in APIS:
            check("revoking a foreign lease", settled(first, api, nodes, OWNER, "LeaseRevoke", {"ID": foreign}), DENIED)
        check("revoking it by way of a lock", nodes.ask(f"DELETE /v1/locks/{at}q/l?lease={foreign}", user=OWNER), DENIED)
        check("revoking one's own", settled(first, over_grpc, nodes, OWNER, "LeaseRevoke", {"ID": own}), OK)
        one, other, again = (nodes.do(f"PUT /v1/kv/{at}mine", "x", user, headers={"idempotency-key": "1"}) for user in (ROOT, OWNER, ROOT))
        check("only the same user gets a remembered answer", (one == other, one == again), (False, True))


def no_way_around(nodes: Nodes) -> None:
    with_id = {"grpc-metadata-quorate-operation-id": "1"}
    check("an empty transaction that would enter the log", nodes.ask("POST /v3/kv/txn", {}, ANYBODY, headers=with_id), LOGIN)
    audit = nodes.data(0) / "audit.log"

    def late_body(user: str) -> Iterator[bytes]:
        parts = (f'"user":"{user}"', '"what":"Snapshot"')
        until("the headers were checked", lambda: any(all(part in line for part in parts) for line in audit.read_text().splitlines()))
        nodes.auth("user/revoke", name=user, role=ROOT)
        yield b"{}"

    nodes.auth("user/grant", user=USER, role=ROOT)
    check("a message that waits until its user is root no more", nodes.once("POST /v3/maintenance/snapshot", late_body(USER), USER), DENIED)


def grants(nodes: Nodes) -> None:
    for verb, resource, name in (("see", "keyspace", "far"), ("change", "keyspace", "team*"), ("change", "node", "2"), ("see", "node", "*")):
        nodes.do(f"PUT /v1/roles/owner/grants?verb={verb}&resource={resource}&name={name}")
    wish = {"name": "team1", "prefix": "q/team/", "replication": "local"}
    for request, body, verdict in [
        ("GET /v1/keyspaces/far", None, OK), ("DELETE /v1/keyspaces/far", None, DENIED), ("GET /v1/keyspaces", None, DENIED),
        ("POST /v1/keyspaces", {**wish, "prefix": "r/"}, DENIED), ("POST /v1/keyspaces", {**wish, "name": "x"}, DENIED),
        ("POST /v1/keyspaces", wish, OK), ("GET /v1/keyspaces/team1", None, OK), ("DELETE /v1/keyspaces/team1", None, OK),
        ("GET /v1/nodes", None, OK), ("POST /v1/nodes/2/restore", None, OK), ("POST /v1/nodes/1/restore", None, DENIED),
        ("POST /v1/nodes", {}, DENIED),
    ]:
        check(f"{request} {body} with grants", nodes.ask(request, body, OWNER), verdict)


def no_secret_is_shown(nodes: Nodes) -> None:
    audit = nodes.data(0) / "audit.access.log"
    until("the last refusal is in the audit log", lambda: "change node '1'" in audit.read_text())
    texts = {"the audit log": audit.read_text() + audit.with_name("audit.log").read_text(), "the log": nodes.log(0).read_text()}
    check("kinds of lines", set(re.findall(r'"event":"(\w+)"', texts["the audit log"])), {"refusal", "login", "change", "admin"})
    for request in (row[0] for row in OTHER_ROUTES if row[0].startswith("GET")):
        with nodes.open(request) as response:
            texts[request] = response.read().decode()
    for name, text in texts.items():
        check(f"secrets in {name}", [it for it in ("a-value", password(""), "$2b$", *nodes.tokens.values()) if it in text], [])


main("auth-matrix", 12000, 3, [
    prepare, every_rpc, every_route, open_watches, revocations_and_operation_ids, no_way_around, grants, no_secret_is_shown,
])
