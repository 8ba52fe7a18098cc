"""The judges of the soak test accept what is right, and refuse each kind of mistake."""

import pytest
from rig.pauses import Call

from .judges import Holders, Objects, Stall, WrongError, explanation, forbidden_stalls, growth, has_healthy_majority

RIGHT = [
    ("on_answer", "a", "1 first", 11),
    ("on_change", "a", "1 first", 11),
    ("on_refusal", "2 loser"),
    ("on_change", "a", "2 winner", 12),
    ("on_answer", "a", "2 winner", 12, 11),
    ("on_answer", "a", "3 acknowledged", 13),
    ("on_listing", {"a": ("2 winner", 12)}),
]


@pytest.mark.parametrize(
    ("step", "why"),
    [
        (("on_change", "a", "3 other", 13), "is lost"),
        (("on_change", "a", "3 acknowledged", 14), "went from revision 12 to 14"),
        (("on_change", "a", "2 winner", 12), "went from revision 12 to 12"),
        (("on_change", "a", "2 acknowledged", 13), "a went from"),
        (("on_answer", "a", "1 first", 11, 12), "after a client had been told 12"),
        (("on_answer", "a", "2 ghost", 12), "for another"),
        (("on_refusal", "2 winner"), "took effect"),
        (("on_listing", {"a": ("1 first", 11)}), "differ"),
    ],
)
def test_a_wrong_history_of_objects_is_refused(step, why):
    judge = Objects(10)
    for name, *arguments in RIGHT:
        getattr(judge, name)(*arguments)
    with pytest.raises(WrongError, match=why):
        getattr(judge, step[0])(*step[1:])


def test_two_holders_and_a_lost_count_are_refused():
    judge = Holders()
    assert judge.on_holding(7, lambda: True) and not judge.on_holding(5, lambda: False)
    judge.on_read(3, 3, 3)
    for wrong in (lambda: judge.on_holding(5, lambda: True), lambda: judge.on_read(3, 4, 0), lambda: judge.on_read(3, 3, 4)):
        with pytest.raises(WrongError):
            wrong()


def test_only_a_warning_in_its_time_explains_a_stall():
    events = [(time, {"kind": "any", "severity": severity}) for time, severity in [(10, "warning"), (52, "info"), (95, "error")]]
    assert [explanation(Stall("any", began, began + 6), events, 95) for began in (50, 90)] == [None, events[2][1]]
    assert explanation(Stall("any", 90, 120), events, 95) is None


def test_a_slow_way_explains_a_stall_until_it_has_recovered_or_the_fault_is_over():
    slow = {"kind": "network.slow", "severity": "warning", "by": 1, "node": 2}
    recovered = {**slow, "kind": "network.recovered", "severity": "info"}
    stall = Stall("any", 30, 36)
    assert explanation(stall, [(10, slow), (20, {**recovered, "by": 3})], 40) == slow
    assert explanation(stall, [(10, slow), (20, recovered)], 40) is None
    assert explanation(stall, [(10, slow), (33, recovered)], 25) is None
    assert explanation(Stall("any", 30, 41), [(10, slow)], 50) is None
    assert explanation(stall, [(40, slow)], 50) is None


def steady(began, ended):
    return [Call(tenth / 10, tenth / 10 + 0.01, True) for tenth in range(began * 10, ended * 10)]


@pytest.mark.parametrize(
    ("meanwhile", "ended"),
    [
        ([Call(10, 12.5, True)], 12.5),
        ([Call(10, 11, False), Call(11, 12, False), Call(12, 13, False)], 13.01),
        ([Call(tenth / 10, tenth / 10 + 0.001, False) for tenth in range(100, 130)], 13.01),
    ],
    ids=["a late answer", "timeouts", "quick refusals"],
)
def test_a_stall_of_over_2_s_at_one_healthy_node_is_caught(meanwhile, ended):
    calls = {"well": steady(0, 20), "stalled": [*steady(0, 10), *meanwhile, *steady(13, 20)]}
    assert forbidden_stalls(calls, 5, 20) == [Stall("stalled", 10, pytest.approx(ended))]


def test_a_stall_that_has_not_ended_is_caught():
    assert forbidden_stalls({"a": [*steady(0, 10), Call(10, 11, False)]}, 5, 20) == [Stall("a", 10, 20)]


def test_a_short_stall_a_rest_and_a_stall_before_the_fault_are_not():
    calls = {"short": [Call(10, 11, False), Call(11, 11.9, True)], "rests": [*steady(5, 6), *steady(15, 16)], "early": [Call(0, 6, True)]}
    assert forbidden_stalls(calls, 5, 20) == []


def test_a_majority_is_healthy_while_the_trouble_is_in_one_zone():
    zones = dict(enumerate("abcab"))
    assert [has_healthy_majority(zones, blamed) for blamed in ([], [2], [1, 4], [0, 1], range(5))] == [True, True, True, False, False]


def test_a_leak_is_growth_and_a_sawtooth_is_not():
    assert growth("memory_mib", [100 + at / 4 for at in range(720)]) == "memory_mib grew from 167 to 257"
    assert growth("memory_mib", [min(at, 100) + at % 60 for at in range(720)]) is None
