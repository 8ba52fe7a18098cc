"""The healthy nodes go on while one machine or link half fails. These are a few rows of `bench/gray`, which has the strict times."""

import pytest
from rig import Process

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
