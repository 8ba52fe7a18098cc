"""The judges of the soak test accept what is right, and refuse each kind of mistake."""

import pytest

from .judges import Holders, Objects, Stall, WrongError, explanation, growth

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


def test_a_leak_is_growth_and_a_sawtooth_is_not():
    assert growth("memory_mib", [100 + at / 4 for at in range(720)]) == "memory_mib grew from 167 to 257"
    assert growth("memory_mib", [min(at, 100) + at % 60 for at in range(720)]) is None
