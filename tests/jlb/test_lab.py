"""What must hold in the trial of `trial.py`, in which machines of a fleet die and a flood of SYNs follows.

In the small run the load is light, and nothing that depends on speed is judged. `cargo xtask lab jlb` starts the full one, and prints its figures.
`--seed` chooses which machines die. `bench/jlb/flood.py` measures how much the flood slows the connections.
"""

import json
import random

import pytest

from .conftest import lab_or_skip
from .trial import FULL, SMALL, Trial


@pytest.fixture(scope="module")
def trial(request, binary, module_folder, bird):
    """A trial that has been played, in a lab for its size alone."""
    seed, path = request.config.getoption("seed"), request.config.getoption("path")
    seed = random.randrange(1000) if seed is None else seed
    print(f"\nseed {seed}")
    with lab_or_skip(binary) as lab:
        trial = Trial(lab, request.param, path)
        trial.cause_faults(random.Random(seed))
        if path != "user-space":
            trial.flood()
        trial.traffic.stop()
        if request.config.getoption("json"):
            print(json.dumps({"seed": seed, "phases": trial.phases}))
        else:
            trial.report()
        yield trial


@pytest.fixture
def flooded(trial):
    if "flood" not in trial.phases:
        pytest.skip("the user-space path is not flooded")
    return trial


AT_FULL_SIZE = pytest.param(FULL, id="full", marks=[pytest.mark.long, pytest.mark.quiet])
at_both_sizes = pytest.mark.parametrize("trial", [pytest.param(SMALL, id="small"), AT_FULL_SIZE], indirect=True)
at_full_size = pytest.mark.parametrize("trial", [AT_FULL_SIZE], indirect=True)


@at_both_sizes
def test_no_connection_breaks(trial):
    assert trial.broken("calm", "faults", "after", *trial.later) == 0


@at_both_sizes
def test_every_lasting_connection_has_answered_since(trial):
    assert trial.phases["faults"]["lasting"]["answers"] >= 2 * trial.size.connections


@at_both_sizes
def test_new_flows_go_to_the_new_host_and_not_to_the_drained_one(trial):
    assert trial.taking == {host.address for host in trial.hosts if host is not trial.drained}


@at_both_sizes
def test_the_drained_host_keeps_its_flows(trial):
    assert trial.drained.address in trial.phases["after"]["lasting"]["hosts"]


@at_both_sizes
def test_all_connections_survive_the_flood(flooded):
    assert flooded.broken("flood", "after it") == 0


@at_both_sizes
def test_the_ingress_counts_the_syns_as_dropped(flooded):
    assert flooded.dropped > (0.99 * flooded.syns if flooded.size == FULL else 0)


@at_full_size
def test_the_route_of_the_killed_ingress_went_within_200_ms(trial):
    assert trial.withdrawn_after_s <= 0.2


@at_full_size
def test_the_faults_came_within_2_s(trial):
    assert trial.took_s <= 2


@at_full_size
def test_no_lasting_connection_stalls_for_300_ms(trial):
    assert trial.phases["faults"]["lasting"]["over_300_ms"] == 0


@at_full_size
def test_no_new_connection_stalls_unless_it_began_as_the_ingress_died(trial):
    """A SYN that is inside the ingress when it dies is lost, and TCP sends it again after a second."""
    new = trial.phases["faults"]["new"]
    first, last = new["stalls_began"]
    assert not new["over_300_ms"] or (trial.began - 0.1 < first and last < trial.died)


@at_full_size
def test_a_million_syns_came_in_a_second(flooded):
    assert flooded.syns_per_second >= 1_000_000
