"""What a run does, and what it leaves out.

| asked for       | runs                                                                                |
|-----------------|-------------------------------------------------------------------------------------|
| nothing         | each step, crate and file of tests whose inputs have changed since it last passed   |
| `quick`         | the same among some steps, and as many files of end-to-end tests as fit in its time |
| `all`, or names | these steps, changed or not                                                         |

Each brings along the steps that build what it runs.
"""

from __future__ import annotations

import collections
from collections.abc import Collection, Mapping
from dataclasses import dataclass, field

from inputs import WHOLE, Tree, is_under
from steps import LONG_STEPS, QUICK, STEPS, SUITES, suite_of

#: For each step that says what it reads, a hash of the inputs of each part.
Digests = dict[str, dict[str, str]]

#: How long the end-to-end tests of `quick` may take together; four run at a time. Tests of what changed get more than those that it only may affect.
QUICK_CLOSE_S_MAX = 900
QUICK_OTHERS_S_MAX = 400
UNKNOWN_FILE_S = 20.0
#: A change to these can change what any step does.
RUNNER = (".ci/steps.py", ".ci/commands.sh", ".ci/unless-unchanged")
NAMES = ("all", "quick", "long", *(step.name for step in (*STEPS, *LONG_STEPS)), *(suite.name for suite in SUITES))


@dataclass
class Plan:
    #: The steps that run, each with those of its parts that run.
    chosen: dict[str, list[str]] = field(default_factory=dict)
    #: The parts that have passed on the same inputs.
    unchanged: dict[str, list[str]] = field(default_factory=dict)
    #: The files of tests that have not, but for which `quick` has no time.
    postponed: list[str] = field(default_factory=list)


def digests_of(tree: Tree, toolchain: str) -> Digests:
    salt = tree.digest(tree.under(*RUNNER), toolchain)
    return {step.name: {part: tree.digest(files, salt) for part, files in step.reads(tree).items()} for step in STEPS if step.reads}


def choose(words: Collection[str], now: Digests, passed: Digests, changed: Collection[str], durations: Mapping[str, float]) -> Plan:
    """`changed` are the files that the developer works on, and `durations` those of single tests. Only `quick` looks at them."""
    plan = Plan()
    for step in STEPS:
        parts = now.get(step.name, {WHOLE: ""})
        stale = [part for part, digest in parts.items() if step.reads is None or passed.get(step.name, {}).get(part) != digest]
        is_pytest = step.name == "pytest"
        chosen = [part for part in parts if "all" in words or step.name in words or (is_pytest and suite_of(part).name in words)]
        if not words or ("quick" in words and (is_pytest or step.name in QUICK)):
            wanted = for_quick(stale, changed, durations) if words and is_pytest else stale
            chosen = [part for part in parts if part in chosen or part in wanted]
            plan.unchanged[step.name] = [part for part in parts if part not in chosen and part not in stale]
            plan.postponed += [part for part in stale if part not in chosen]
        if chosen:
            plan.chosen[step.name] = sorted(chosen, key=lambda file: SUITES.index(suite_of(file))) if is_pytest else chosen
    for step in (*STEPS, *LONG_STEPS):
        if step.name in plan.chosen or (step in LONG_STEPS and ("long" in words or step.name in words)):
            plan.chosen.update({name: [WHOLE] for name in step.needs})
    return plan


def for_quick(files: Collection[str], changed: Collection[str], durations: Mapping[str, float]) -> list[str]:
    """The promised surface, the changed tests, then the tests of the changed code, then others; in each class the shortest first."""
    measured: dict[str, float] = collections.defaultdict(float)
    for test, seconds in durations.items():
        measured[test.partition("::")[0]] += seconds
    close = [suite for suite in SUITES if any(is_under(file, suite.subject + suite.folders) for file in changed)]
    chosen = [file for file in files if suite_of(file).name == "surface" or file in changed]
    rest = sorted(set(files) - set(chosen), key=lambda file: (suite_of(file) not in close, measured.get(file, UNKNOWN_FILE_S), file))
    total_s = 0.0
    for file in rest:
        seconds = measured.get(file, UNKNOWN_FILE_S)
        if total_s + seconds <= (QUICK_CLOSE_S_MAX if suite_of(file) in close else QUICK_OTHERS_S_MAX):
            chosen.append(file)
            total_s += seconds
    return chosen


def remember(passed: Digests, parts: Mapping[str, Mapping[str, bool]], before: Digests, after: Digests) -> Digests:
    """Adds the parts that have passed, and forgets those that have failed. A part whose inputs changed during the run has proved nothing."""
    known = {step: dict(digests) for step, digests in passed.items()}
    for step in parts.keys() & before.keys():
        for part, has_passed in parts[step].items():
            known.setdefault(step, {}).pop(part, None)
            if has_passed and before[step][part] == after[step].get(part):
                known[step][part] = before[step][part]
    return known
