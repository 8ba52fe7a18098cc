"""What must hold in the trial of `trial.py`, in which all faults hit one proxy at once.

The small run is short, has a tenth of the load, and checks only what does not depend on speed. The full one takes 45 s:

    tests/run -s -m long tests/proxy/test_faults.py

`bench/proxy/faults.py` measures how soon the latency is back.
"""

import ssl

import pytest
from rig import HOST, new_folder

from .harness import fetch, until
from .trial import FULL, SMALL, Trial, phase

MEMORY_BYTES_MAX = 256_000_000


@pytest.fixture(scope="module")
def trial(request, binary, module_folder):
    """A trial that has been played, and whose proxy still runs."""
    with Trial(binary, new_folder("trial"), request.param, request.config.getoption("policy")) as trial:
        trial.start()
        trial.play()
        trial.report()
        yield trial


AT_FULL_SIZE = pytest.param(FULL, id="full", marks=[pytest.mark.long, pytest.mark.quiet])
at_both_sizes = pytest.mark.parametrize("trial", [pytest.param(SMALL, id="small"), AT_FULL_SIZE], indirect=True)
at_full_size = pytest.mark.parametrize("trial", [AT_FULL_SIZE], indirect=True)

# -- what holds at any speed ----------------------------------------------------------------------------------------------


@at_both_sizes
def test_no_malformed_request_is_served(trial):
    assert trial.counts["malformed requests served"] == 0


@at_both_sizes
def test_memory_stays_below_its_limit(trial):
    assert max(trial.memory) < MEMORY_BYTES_MAX * max(trial.size.scale, 0.5), trial.memory


@at_both_sizes
def test_all_services_answer_again(trial):
    for path in ("/", "/search"):
        until(f"ten good answers in a row for {path}", lambda path=path: all(fetch(trial.port, path).status == 200 for _ in range(10)))


@at_both_sizes
def test_the_renewed_certificate_is_served(trial):
    renewed = ssl.PEM_cert_to_DER_cert(trial.ca.cert("main").read_text())
    until("the renewed certificate", lambda: ssl.PEM_cert_to_DER_cert(ssl.get_server_certificate((HOST, trial.tls_port))) == renewed)
    assert fetch(trial.tls_port, tls=trial.tls).status == 200


@at_both_sizes
def test_the_sockets_of_the_faults_are_closed(trial):
    until(f"about {trial.sockets_before} descriptors, as before", lambda: trial.descriptors() < trial.sockets_before + 10)


# -- what needs the full size and a quiet machine -------------------------------------------------------------------------


@at_full_size
def test_the_overload_was_ten_times_the_normal_load(trial):
    assert sum(map(sum, trial.overloads)) >= 0.9 * 3000 * trial.size.faults_s, trial.overloads


@at_full_size
def test_normal_clients_of_web_keep_90_percent(trial):
    before, during = (phase(trial.web, *span).good_per_second for span in trial.spans[:2])
    assert during >= 0.9 * before > 0, (before, during)


@at_full_size
def test_search_keeps_90_percent_for_all_its_clients(trial):
    before, during = (phase(trial.search, *span).good_per_second for span in trial.spans[:2])
    assert during + trial.overloads[1][0] / trial.size.faults_s >= 0.9 * before > 0, (before, during, trial.overloads[1])


@at_full_size
def test_memory_grows_by_less_than_a_quarter_in_the_second_half(trial):
    assert max(trial.memory[12:]) < 1.25 * max(trial.memory[:12]), trial.memory


@at_full_size
def test_99_percent_of_the_requests_are_good_after_2_s(trial):
    for traffics in (trial.web, trial.search):
        after = phase(traffics, *trial.spans[2])
        assert after.good_share >= 0.99, after
