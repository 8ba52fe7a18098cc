"""Compares our evaluation worker with npm's jsonata 2.0.6, the version that AWS names. `--seed=N` draws other expressions.

Two answers agree if both are errors, or if their values are equal. The manual lists the known differences, each with an example, and this
test reads them from there. Answers may disagree only if the judge has met the cause of a listed difference in that very evaluation.
"""

from __future__ import annotations

import json
import os
import re
import shutil
import subprocess
from collections import Counter
from pathlib import Path
from typing import Any, NamedTuple

import pytest
from rig import ROOT, run

from . import generator

HERE = Path(__file__).parent
ROUNDS = 30
# No listed difference may hide many others.
EXCUSED_SHARE_MAX = 0.05
Case = tuple[str, Any]

pytestmark = pytest.mark.needs("node", "npm")


class Difference(NamedTuple):
    """A row of the manual. An outcome is JSON, `undefined` or `error`."""

    example: str
    theirs: str
    ours: str


def listed() -> dict[str, Difference]:
    section = (ROOT / "docs/workflows/language.md").read_text().split("### Differences from JSONata 2.0.6\n")[1].split("\n#")[0]
    rows = re.findall(r"^\| ([\w ]+) \| `(.+?)` \| `?(.+?)`? \| `?(.+?)`? \|", section, re.MULTILINE)
    return {name: Difference(example.replace("\\|", "|"), theirs, ours) for name, example, theirs, ours in rows}


def ask(command: list[str], cases: list[Case]) -> list[dict[str, Any]]:
    """The answer to each case. The death of the program is an error of that case, as it is in a node."""
    answers: list[dict[str, Any]] = []
    while len(answers) < len(cases):
        lines = "".join(json.dumps(case) + "\n" for case in cases[len(answers) :])
        ended = subprocess.run(command, input=lines.encode(), capture_output=True, env={**os.environ, "TZ": "UTC"}, check=False)
        printed = [json.loads(line, parse_int=float) for line in ended.stdout.splitlines()]
        answers += [it[0] if isinstance(it, list) else it for it in printed]  # our worker adds the processor time
        if len(answers) < len(cases):
            assert ended.returncode and command[0] != "node", ended.stderr
            answers.append({"Err": "the worker died"})
    return answers


def outcome(answer: dict[str, Any]) -> str:
    """As text, because Python takes `true` for equal to 1."""
    if "Err" in answer:
        return "error"
    return json.dumps(answer["Ok"][0], sort_keys=True) if answer["Ok"] else "undefined"


@pytest.fixture(scope="module")
def judge(module_folder: Path) -> list[str]:
    for name in ["package.json", "package-lock.json", "judge.js"]:
        shutil.copy(HERE / name, module_folder)
    run("npm", "ci", "--ignore-scripts", "--no-audit", "--prefer-offline", "--prefix", str(module_folder))
    return ["node", str(module_folder / "judge.js")]


def test_generated_expressions_differ_only_as_the_manual_says(binary, judge, pytestconfig):
    cases = generator.cases(pytestconfig.getoption("seed") or 1, ROUNDS)
    differences = listed()
    theirs = ask(judge, cases)
    ours = ask([binary, "jsonata-worker"], cases)
    verdicts = ask([binary, "jsonata-worker"], [(expression, None) for expression, _ in cases])
    wrong, excused = [], Counter()
    for (expression, bindings), their, our, verdict in zip(cases, theirs, ours, verdicts):
        if "Err" in verdict and "Ok" in their:
            wrong.append(f"{expression}\n  is refused: {verdict['Err']}")
        elif outcome(their) != outcome(our):
            # Where we refuse an argument, nothing but an error is excused.
            causes = [name for name in their["Met"] if differences[name].ours != "error" or "Err" in our]
            excused.update(causes[:1])
            if not causes:
                wrong.append(f"{expression}\n  with {json.dumps(bindings)}\n  jsonata: {their}\n  ours:    {our}")
    failures = sum("Err" in answer for answer in theirs)
    print(f"{len(cases)} expressions, {failures} of them fail in jsonata; listed differences: {dict(excused)}")
    assert not wrong, f"{len(wrong)} differ, such as\n" + "\n".join(sorted(wrong, key=lambda text: text.index("\n"))[:10])
    assert sum(excused.values()) < EXCUSED_SHARE_MAX * len(cases)
    assert failures < len(cases) / 5, "too few expressions have a value to compare"


def test_each_listed_difference_exists_as_it_is_described(binary, judge):
    differences = listed()
    cases = [(difference.example, {}) for difference in differences.values()]
    seen = zip(differences, ask(judge, cases), ask([binary, "jsonata-worker"], cases))

    def described(text: str) -> str:
        return text if text in ("error", "undefined") else outcome({"Ok": [json.loads(text, parse_int=float)]})

    right = {name: (described(row.theirs), described(row.ours)) for name, row in differences.items()}
    assert {name: (outcome(their), outcome(our)) for name, their, our in seen} == right
    assert all(theirs != ours for theirs, ours in right.values())


def test_the_grammar_calls_every_standard_function(judge):
    source = (Path(judge[1]).parent / "node_modules/jsonata/jsonata.js").read_text()
    standard = set(re.findall(r"\.bind\('(\w+)', defineFunction", source))
    assert standard - set(re.findall(r"\$(\w+)", (HERE / "grammar.txt").read_text())) == {"eval"}


def test_syntax_that_jsonata_lacks_is_refused(binary, judge):
    expressions = [
        "1 ?? 2", "1 ?: 2", "1..2", "1 == 1", "!true", "true && true", "+1", "2 ** 3", "1 <> 2", "not true", "1 := 2",
        "/a/g", "/a/s", "//", "/(?i)a/", "/(?P<n>a)/", "/a**/", "/[b-a]/", "/(a/", "/a",
        "[1,]", "{'a': 1,}", "$sum(1,)", r"'\x41'", "01", ".5", "1e999", "/* a", "$nope(1)", "1 ~> $nope", "sum([1])",
    ]
    assert all("Err" in answer for answer in ask(judge, [(f"$exists({text})", {}) for text in expressions]))
    verdicts = ask([binary, "jsonata-worker"], [(f"$exists({text})", None) for text in expressions])
    assert [text for text, verdict in zip(expressions, verdicts) if "Ok" in verdict] == []
