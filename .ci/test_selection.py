"""Which steps and tests a change makes run, on a small repository of the same shape as ours."""

from __future__ import annotations

import sys
import tempfile
import unittest
from collections.abc import Iterable, Mapping
from pathlib import Path

import outcomes
import rotation
import selection
import summary
from inputs import WHOLE, Crate, Tree
from selection import Digests, Plan
from steps import LONG_STEPS, STEPS

CRATES = [
    Crate("quorate-kv", "crates/store/kv"),
    Crate("quorate-checker", "crates/check/checker", ("crates/store/kv",)),
    Crate("quorate-herd", "crates/workflows/herd", ("crates/store/kv",), ("crates/check/checker",)),
    Crate("quorate-herd-simulation", "crates/check/herd-simulation", ("crates/workflows/herd",)),
    Crate("quorate-proxy", "crates/proxy/proxy"),
    Crate("quorate-fleet", "crates/jlb/fleet"),
    Crate("quorate", "crates/quorate", ("crates/store/kv", "crates/workflows/herd", "crates/proxy/proxy", "crates/jlb/fleet")),
]
KEYS, HABITS, SAGAS = "tests/store/test_keys.py", "tests/store/test_habits.py", "tests/workflows/test_sagas.py"
RULES, FLOWS, PAGES = "tests/proxy/test_rules.py", "tests/jlb/test_flows.py", "tests/manual/test_pages.py"
ALL_TESTS = {KEYS, HABITS, SAGAS, RULES, FLOWS, PAGES}
PROXY, KV = "crates/proxy/proxy/src/lib.rs", "crates/store/kv/src/lib.rs"
FILES = {
    **{f"{crate.folder}/src/lib.rs": "" for crate in CRATES},
    **dict.fromkeys([*ALL_TESTS, "Cargo.lock", "docs/rules.md", "docs/clients.md", "tests/rig/cluster.py", "tests/store/copies.c"], ""),
    "crates/quorate/tests/manual.rs": 'include_str!("../../../docs/clients.md")',
    "tests/proxy/harness.py": 'PAGE = ROOT / "docs/rules.md"',
    RULES: "from . import harness",
    HABITS: 'node.quorate("service", "create")',
    SAGAS: "from store.test_keys import fill\nPACKAGE = typescript_client()",
}
ALWAYS = {"install", "build", "size", "tidy"}


def digests(edits: Mapping[str, str]) -> Digests:
    with tempfile.TemporaryDirectory() as root:
        files = {**FILES, **edits}
        for name, text in files.items():
            Path(root, name).parent.mkdir(parents=True, exist_ok=True)
            Path(root, name).write_text(text)
        return selection.digests_of(Tree(Path(root), files, CRATES), "rustc")


PASSED = digests({})


def after(changed: Iterable[str], *words: str, durations: Mapping[str, float] | None = None) -> Plan:
    edits = {file: FILES.get(file, "") + "\n" for file in changed}
    return selection.choose(words, digests(edits), PASSED, edits, durations or {})


class Selection(unittest.TestCase):
    def test_a_fresh_clone_runs_every_step_and_every_file(self) -> None:
        plan = selection.choose([], PASSED, {}, [], {})
        self.assertEqual(set(plan.chosen), {step.name for step in STEPS})
        self.assertEqual(set(plan.chosen["pytest"]), ALL_TESTS)
        self.assertEqual(list(summary.not_run(plan, {})), [])

    def test_nothing_that_has_passed_runs_again_and_the_summary_says_so(self) -> None:
        plan = after([])
        self.assertEqual(set(plan.chosen), ALWAYS)
        [line] = summary.not_run(plan, {})
        self.assertEqual({step.name for step in STEPS if step.name in line}, {step.name for step in STEPS} - ALWAYS)

    def test_all_runs_what_has_passed(self) -> None:
        self.assertEqual(after([], "all").chosen, selection.choose([], PASSED, {}, [], {}).chosen)

    def test_a_named_suite_runs_unchanged_and_brings_its_build(self) -> None:
        self.assertEqual(after([], "proxy").chosen, {"pytest": [RULES], "build": [WHOLE]})
        self.assertEqual(set(after([], "fmt").chosen), {"fmt"})
        self.assertEqual(set(after([], "long").chosen), {"build"})

    def test_a_product_runs_its_tests_and_those_that_mention_it(self) -> None:
        plan = after([PROXY])
        self.assertEqual(set(plan.chosen), ALWAYS | {"fmt", "clippy", "tests", "pytest"})
        self.assertEqual(set(plan.chosen["pytest"]), {RULES, HABITS, PAGES})
        self.assertEqual(plan.chosen["tests"], ["quorate-proxy", "quorate"])

    def test_the_store_the_lock_file_and_the_rig_run_the_tests_of_all_products(self) -> None:
        for file in (KV, "Cargo.lock", "tests/rig/cluster.py"):
            self.assertEqual(set(after([file]).chosen["pytest"]), ALL_TESTS)
        self.assertLessEqual({"simulate", "slow_disk", "e2e"}, set(after([KV]).chosen))

    def test_a_crate_runs_the_simulations_and_the_tests_that_depend_on_it(self) -> None:
        self.assertEqual(after(["crates/workflows/herd/src/lib.rs"]).chosen["simulate"], ["herd"])
        self.assertEqual(after(["crates/check/checker/src/lib.rs"]).chosen["tests"], ["quorate-checker", "quorate-herd"])

    def test_a_file_runs_the_tests_that_import_it_name_it_or_lie_beside_it(self) -> None:
        self.assertEqual(set(after([KEYS]).chosen["pytest"]), {KEYS, SAGAS, PAGES})
        self.assertEqual(set(after(["docs/rules.md"]).chosen["pytest"]), {RULES, PAGES})
        self.assertEqual(after(["docs/clients.md"]).chosen["tests"], ["quorate"])
        self.assertIn(HABITS, after(["tests/store/copies.c"]).chosen["pytest"])

    def test_the_typescript_client_runs_the_tests_that_build_it(self) -> None:
        self.assertEqual(set(after(["clients/typescript/src/index.ts"]).chosen["pytest"]), {SAGAS, PAGES})

    def test_a_new_folder_of_tests_runs_without_being_listed(self) -> None:
        self.assertIn("tests/new/test_it.py", after(["tests/new/test_it.py"]).chosen["pytest"])

    def test_quick_spends_its_time_on_the_changed_product_and_names_the_rest(self) -> None:
        plan = after([PROXY], "quick", durations={f"{RULES}::test": 800, f"{HABITS}::test": 1})
        self.assertEqual(plan.chosen["pytest"], [RULES])
        self.assertEqual(set(plan.postponed), {HABITS, PAGES})
        self.assertNotIn("e2e", plan.chosen)

    def test_only_a_pass_on_inputs_that_stood_still_is_remembered(self) -> None:
        before = {"tests": {"passes": "1", "fails": "1", "moves": "1"}}
        later = {"tests": {"passes": "1", "fails": "1", "moves": "2"}}
        verdicts = {"tests": {"passes": True, "fails": False, "moves": True}, "build": {WHOLE: True}}
        known = selection.remember({"tests": {"fails": "1", "other": "0"}}, verdicts, before, later)
        self.assertEqual(known, {"tests": {"passes": "1", "other": "0"}})

    def test_a_file_passes_beside_a_failure_only_if_all_tests_have_run(self) -> None:
        tests = [outcomes.Test(f"{KEYS}::a", "passed", 1, 1), outcomes.Test(f"{RULES}::b", "failed", 1, 1)]
        for have_all_run in (True, False):
            outcome = outcomes.Outcome(Path("pytest.log"), [], 1, 1, 1, 1, 0, tests, have_all_run)
            self.assertEqual(outcome.verdicts([KEYS, RULES]), {KEYS: have_all_run, RULES: False})

    def test_long_steps_that_never_passed_come_first_and_then_the_oldest(self) -> None:
        recent, old, never = LONG_STEPS[:3]
        passes = {recent.name: rotation.Pass("b", "2027-01-02T00:00Z", 5), old.name: rotation.Pass("a", "2026-12-31T00:00Z", 5)}
        self.assertEqual(rotation.due([recent, old, never], passes, float("inf")), [never, old, recent])

    def test_fresh_steps_that_compute_keep_no_stale_step_from_its_turn(self) -> None:
        stale = {"on_disk": "2026-01-01T00:00Z", "partition": "2026-01-02T00:00Z"}
        passes = {step.name: rotation.Pass("a", stale.get(step.name, "2027-01-01T00:00Z"), 600) for step in LONG_STEPS}
        self.assertEqual([step.name for step in rotation.due(LONG_STEPS, passes, 1200)], ["docs", "partition", "on_disk"])

    def test_each_file_with_long_tests_is_in_a_long_step(self) -> None:
        root = Path(__file__).resolve().parents[1]
        commands = [*(step.command for step in LONG_STEPS), *(root / ".ci/commands.sh").read_text().splitlines()]
        named = {word for command in commands if "-m long" in command for word in command.partition("--ignore")[0].split()}
        all_files = [*root.glob("tests/*/test_*.py"), *root.glob("conformance/*/test_*.py")]
        files = [file.relative_to(root) for file in all_files if "mark.long" in file.read_text()]
        self.assertTrue(files)
        self.assertEqual([file for file in files if not {str(file), str(file.parent)} & named], [])

    def test_a_name_means_one_thing(self) -> None:
        self.assertEqual(len(selection.NAMES), len(set(selection.NAMES)))


if __name__ == "__main__":
    result = unittest.main(exit=False).result
    failed = len(result.failures) + len(result.errors)
    print(f"selection: {summary.counts(result.testsRun - failed, failed, 0)}")
    sys.exit(failed > 0)
