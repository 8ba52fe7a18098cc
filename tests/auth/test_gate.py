"""Nothing gets around the login, the rates and the quotas, and nobody uses what belongs to another user."""

from __future__ import annotations

import json
import os
import re
from contextlib import ExitStack, closing
from pathlib import Path

import pytest
from proxy.harness import Proxy
from rig import Cluster, until

from .apis import APIS, RPCS, outcome, over_grpc
from .test_matrix import ANYBODY, OWNER, ROOT, ROUTE_ROWS, RPC_ROWS, USER, prepared
from .users import DENIED, OK, Users

pytestmark = pytest.mark.needs("protoc")
OVER_RATE = "requests a second"
#: Whoever holds something may always keep it or give it back, and a worker may always report.
FREE_RPCS = {"LeaseKeepAlive", "LeaseRevoke", "Unlock", "Resign", "Watch"}  # a watcher is delayed, not refused
FREE_ROUTES = re.compile(r"POST /v1/(leases/\d+/renew|task-tokens/|tasks/exchange)|DELETE /v1/leases/|(PUT|DELETE) /v1/locks/")
#: These begin one operation for each execution that they name.
BATCHES = re.compile(r"POST /v1/executions/(start|stop|redrive)")
TXN = {"Type": "Task", "Resource": "arn:aws:states:::quorate:txn", "End": True}


@pytest.fixture(scope="module")
def limited(binary, module_folder):
    users = prepared(Cluster(binary, module_folder, 1, settings="auth.bcrypt_cost = 4").up(), far=1)
    users.do(f"PUT /v1/settings/requests_per_second?user={OWNER}", {"value": "1"})
    return users


@pytest.fixture
def users(binary, folder):
    users = Users(Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4").up())
    until("the cluster has the level", lambda: users.cluster[0].metric("quorate_feature_level") >= 15)
    users.add(ROOT, OWNER, USER)
    users.permit(OWNER, "shop/", "shop0")
    users.do(f"PUT /v1/roles/{OWNER}/grants?verb=change&resource=workflow&name=*")
    users.do(f"PUT /v1/roles/{USER}/grants?verb=see&resource=workflow&name=*")
    users.enable()
    return users


def is_refused_over_rate(users, ask):
    for _ in range(5):  # one request a second passes
        until("the rate is used up", lambda: OVER_RATE in users.once("GET /v1/kv/mine", user=OWNER), pause_s=0)
        if OVER_RATE in ask():
            return True
    return False


def test_every_route_of_a_user_counts_for_the_rate(limited):
    rows = [row for row in ROUTE_ROWS if row[2] in (USER, OWNER) and not FREE_ROUTES.match(row[0]) and not BATCHES.match(row[0])]
    rows.append(("POST /v1/executions/stop", {"executions": ["mine:e"]}))

    def text(request, body):
        with limited.open(request, body, OWNER) as response:
            return response.readline().decode()

    assert [request for request, body, *_ in rows if not is_refused_over_rate(limited, lambda: text(request, body))] == []  # noqa: B023


def test_every_rpc_of_a_user_counts_for_the_rate(limited):
    def ask(api, rpc, message):
        with closing(api(limited, OWNER, rpc, message)) as answers:
            return outcome(next(answers))

    messages = {rpc: message for rpc, message, who, *_ in RPC_ROWS if who in (USER, OWNER) and rpc not in FREE_RPCS}
    calls = [(api, rpc, message) for rpc, message in messages.items() for api in (APIS if RPCS[rpc][2] else [over_grpc])]
    assert [call[:2] for call in calls if not is_refused_over_rate(limited, lambda: ask(*call))] == []  # noqa: B023


def run(users, name, state, user=OWNER):
    users.do(f"PUT /v1/workflows/{name}", {"definition": {"StartAt": "S", "States": {"S": state}}}, user)
    users.do(f"POST /v1/workflows/{name}/executions", {"name": "first"})


def test_a_quota_holds_for_the_tasks_and_the_executions_of_its_user(users):
    users.do("POST /v1/keyspaces", {"name": "shop", "prefix": "shop/", "replication": "chain", "nodes": 1})
    users.do(f"PUT /v1/settings/quota_bytes?user={OWNER}", {"value": "200000"})
    write = {**TXN, "Parameters": {"Then": [{"Put": {"Key": "shop/task", "Value": "1"}}]}}
    users.do("PUT /v1/workflows/w", {"definition": {"StartAt": "S", "States": {"S": write}}}, OWNER)
    until("the quota is used up", lambda: users.ask(f"PUT /v1/kv/shop/{os.urandom(4).hex()}", os.urandom(50_000), OWNER).startswith("507"))
    assert "quota" in users.ask("POST /v1/workflows/w/executions", {"name": "own"}, OWNER)
    users.do("POST /v1/workflows/w/executions", {"name": "first"})
    ended = users.do("GET /v1/executions/w:first?wait=20")
    assert ended["status"] == "FAILED" and "space exceeded" in ended["cause"] and users.ask("GET /v1/kv/shop/task").startswith("404")


def test_a_command_follows_an_execution_within_the_rate_of_its_user(users):
    users.do("PUT /v1/workflows/w", {"definition": {"StartAt": "S", "States": {"S": {"Type": "Wait", "Seconds": 1, "End": True}}}}, OWNER)
    users.do(f"PUT /v1/settings/requests_per_second?user={OWNER}", {"value": "1"})
    assert users.cluster.quorate("--user", f"{OWNER}:secret-of-{OWNER}", "workflow", "start", "w", "7", "--follow").endswith("7")


def test_only_who_may_answer_a_task_sees_its_token(users):
    put = {"Then": [{"Put": {"Key": "shop/token", "Value.$": "$$.Task.Token"}}, {"Put": {"Key": "shop/link", "Value.$": "States.Format('?t={}', $$.Task.Token)"}}]}
    run(users, "pay", {**TXN, "Resource": TXN["Resource"] + ".waitForTaskToken", "Parameters": put})
    until("the task has begun", lambda: users.ask("GET /v1/kv/shop/token") == OK)
    token = users.cluster[0].quorate("--user", "root:secret-of-root", "get", "shop/token", "--print-value-only")
    parts = ("", "/history", "/graph", "/visits?state=S")
    seen = {user: json.dumps([users.do(f"GET /v1/executions/pay:first{part}", user=user) for part in parts]) for user in (USER, OWNER)}
    assert token in seen[OWNER] and token not in seen[USER] and "shop/token" in seen[USER]


def test_a_new_user_lends_no_rights_to_the_definitions_of_a_deleted_one_with_that_name(users):
    run(users, "w", {**TXN, "Parameters": {"Then": [{"Put": {"Key": "shop/a", "Value": "1"}}]}})
    assert users.do("GET /v1/executions/w:first?wait=20")["status"] == "SUCCEEDED"
    users.auth("user/delete", name=OWNER)
    users.auth("user/add", name=OWNER, password="another")
    users.auth("user/grant", user=OWNER, role=OWNER)
    users.do("POST /v1/workflows/w/executions", {"name": "second"})
    assert users.do("GET /v1/executions/w:second?wait=20")["status"] == "FAILED"


def test_one_user_leaves_places_of_the_stream_to_others(users):
    with ExitStack() as streams:

        def status(user):
            return streams.enter_context(users.open("GET /v1/stream?topics=locks&locks.prefix=shop/", user=user)).status

        users.permit(USER, "shop/", "shop0")
        assert [status(OWNER) for _ in range(256)] == [200] * 128 + [429] * 128
        assert (status(USER), status(ROOT)) == (200, 200)


def test_the_problems_of_proxies_are_only_for_readers_of_services(users):
    users.permit(USER, "quorate/proxies/", "quorate/proxies0", "READ")
    users.do("PUT /v1/kv/quorate/services/web/settings", '{"policy": "a-secret"}')
    environment = {"QUORATE_ENDPOINTS": users.cluster.endpoints, "ETCDCTL_USER": "root:secret-of-root"}
    with Proxy(users.cluster.binary, None, "--threads", 1, environment=environment):
        until("root sees the problem", lambda: "a-secret" in json.dumps(users.do("GET /v1/proxies")))
        [row] = users.do("GET /v1/proxies", user=USER)["proxies"]
        assert len(row["problems"]) == 1 and "a-secret" not in row["problems"][0]


GRPC_WEB = {"content-type": "application/grpc-web+proto"}
EMPTY_OPERATIONS = b"\x12\x00" * 900_000
SWOLLEN = {
    "gRPC-Web": ("POST /etcdserverpb.KV/Txn", b"\0" + len(EMPTY_OPERATIONS).to_bytes(4, "big") + EMPTY_OPERATIONS, GRPC_WEB),
    "etcd's JSON": ("POST /v3/kv/txn", b'{"success":[' + b"{}," * 600_000 + b"{}]}", {}),
    "v1": ("POST /v1/txn", b'{"then":[' + b'"",' * 600_000 + b'""]}', {}),
    "login": ("POST /v1/login", b'{"name":[' + b"[]," * 600_000 + b"[]]}", {}),
    "workflows": ("POST /v1/definitions/validate", b'{"definition":[' + b"{}," * 600_000 + b"{}]}", {}),
    "Step Functions": ("POST /", b'{"tags":[' + b"{}," * 600_000 + b"{}]}", {"x-amz-target": "AWSStepFunctions.TagResource"}),
}


@pytest.mark.parametrize("user", [ANYBODY, ROOT])
@pytest.mark.parametrize("kind", [*SWOLLEN, "gRPC"])
def test_a_refused_request_costs_a_few_times_its_size(users, kind, user):
    def peak_mib():
        return int(re.search(r"VmHWM:\s*(\d+)", Path(f"/proc/{users.cluster[0].pid}/status").read_text())[1]) / 1024

    before = peak_mib()
    if kind == "gRPC":
        with closing(over_grpc(users, user, "Txn", {"success": [{}] * 900_000})) as answers:
            assert outcome(next(answers)) != OK
    else:
        request, body, headers = SWOLLEN[kind]
        try:
            with users.open(request, body, user, headers=headers) as response:
                assert response.status >= 400 or b"grpc-status:0" not in response.read()
        except ConnectionError:
            pass  # it was refused before it was sent whole
    assert peak_mib() - before < 24 and DENIED in users.ask("GET /v1/kv/a", user=USER)
