"""Any node answers any call: each row of `test_matrix`, which has one for every RPC and route, at each place that a node can have."""

from __future__ import annotations

from contextlib import ExitStack, closing, suppress

import pytest
from rig import Cluster, until
from rig.disks import Syncs

from .apis import APIS, RPCS, outcome, over_grpc
from .test_matrix import ROUTE_ROWS, RPC_ROWS, prepared
from .users import OK, PASSING

pytestmark = pytest.mark.needs("protoc")

#: For how long a row may get what a busy machine can make any request answer.
PASSING_S = 3
#: The index of the node with each place. The middle has the keyspace `far`, so that all of them have to forward its requests.
PLACES = {"head": 0, "tail": 2, "follower": 2, "spare": 3}


def place_of(users, node):
    chain = users.do("GET /v1/chains")["chains"][0]
    members = [member["node"] for member in chain["members"]]
    places = {chain["joiner"]: "follower", **dict.fromkeys(members, "middle"), members[0]: "head", members[-1]: "tail"}
    return places.get(node.number, "spare")


def first_answer(api, *arguments):
    with closing(api(*arguments)) as answers:
        return outcome(next(answers))


def lasting(ask, *arguments):
    """The first outcome that is no passing failure, or else the last one."""
    outcomes = []

    def is_lasting():
        outcomes.append(ask(*arguments))
        return not any(text in outcomes[-1] for text in PASSING)

    with suppress(TimeoutError):
        until("it answers", is_lasting, PASSING_S)
    return outcomes[-1]


def wrong_answers(users):
    """Sends each row as the least of the users who may, so that the checks of permissions find their way, too."""
    for rpc, message, who, *error in RPC_ROWS:
        for api in APIS if RPCS[rpc][2] else [over_grpc]:
            if [*error, OK][0] not in (got := lasting(first_answer, api, users, who, rpc, message)):
                yield f"{rpc} {api.__name__} {message}: {got}"
            if rpc == "AuthDisable":
                users.enable()
    for request, body, who, *error in ROUTE_ROWS:
        if [*error, OK][0] not in (got := lasting(users.once, request, body, who)):
            yield f"{request} {body}: {got}"
        if request == "POST /v1/auth/disable":
            users.enable()


@pytest.mark.lenient  # the follower's disk counts as slow only while the others are quick, which a shared disk is not always
@pytest.mark.parametrize("place", PLACES)
def test_every_rpc_and_route_is_answered(binary, folder, place):
    # A spare would take the place of the follower, and a short timeout that of any member on a busy machine.
    settings = "chain = [1, 2, 3]\nsystem = [1, 2, 3]\nauth.bcrypt_cost = 4\nbounds.failover_min_ms = 2000"
    cluster = Cluster(binary, folder, 4 if place == "spare" else 3, settings=settings)
    node, syncs = cluster[PLACES[place]], Syncs(folder / "syncs")
    node.prefix = syncs.prefix
    for each in cluster:
        each.found()
    until("the chain is whole", lambda: "3 of 3 members" in node.attempt("chain", "show").stdout)
    users = prepared([node], far=2)
    with ExitStack() as faults:
        if place == "follower":
            faults.enter_context(syncs.slow(0.15))
        until(f"it is the {place}", lambda: users.ask("PUT /v1/kv/load", "") == OK and place_of(users, node) == place)

        assert list(wrong_answers(users)) == []
        assert place_of(users, node) == place
