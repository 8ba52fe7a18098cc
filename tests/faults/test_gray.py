"""The healthy nodes go on while one machine or link half fails. These are a few rows of `bench/gray`, which has the strict times."""

import pytest
from rig import Cluster, Process, until
from rig.disks import Syncs

from .gray.rows import ROWS
from .gray.trial import perform

pytestmark = [pytest.mark.root, pytest.mark.needs("nft")]

FAULT_S = 6
#: What a busy machine keeps. A link flaps for 3 s at a time, and a node that does not get over another fault pauses for all of it.
PAUSE_S_MAX, HANGING_PAUSE_S_MAX = 2, 4


@pytest.mark.parametrize(
    ("row", "system", "pause_s_max"),
    [
        ("flap-mt", "chain", PAUSE_S_MAX),
        ("large-t", "chain", PAUSE_S_MAX),
        ("full-m", "chain", PAUSE_S_MAX),
        ("five-reaches-one", "chain", PAUSE_S_MAX),
        ("hang-h", "consensus", HANGING_PAUSE_S_MAX),
        ("rolling", "chain", PAUSE_S_MAX),
    ],
)
def test_healthy_nodes_answer_and_no_lock_or_outcome_is_lost(binary, folder, row, system, pause_s_max):
    Process(folder / "clients.log")  # a failed test keeps the log of each process
    outcome = perform(ROWS[row], system, binary, folder, FAULT_S)
    assert not outcome.breaches(pause_s_max), outcome


def test_a_node_without_a_keyspace_turns_away_from_the_member_whose_disk_hangs(binary, folder):
    """That member is in no chain, so no swami judges it."""
    cluster, syncs = Cluster(binary, folder, 4), Syncs(folder / "syncs")
    asked, *_, ill = cluster
    ill.prefix += syncs.prefix
    cluster.up()
    asked.insist("chain", "resize", 3)
    until("it is a spare", lambda: all(member["node"] != ill.number for member in asked.do("GET /v1/chains").json()["chains"][0]["members"]))
    asked.insist("keyspace", "create", "far", "--prefix", "far/", "--replication", "consensus", "--on", "4,2,3")
    asked.insist("put", "far/a", "before")
    watch = Process(folder / "watch.log").spawn(binary, "--endpoints", asked.address, "watch", "far/a", "--rev", 1)
    watch.says("before")
    with syncs.hanging():
        asked.do("PUT /v1/kv/far/a", "during", timeout=HANGING_PAUSE_S_MAX)
        assert asked.do("GET /v1/kv/far/a", timeout=HANGING_PAUSE_S_MAX).text == "during"
        watch.says("during")
