"""Reads the log of a step of `.ci/run`.

    outcomes.py counts LOG      how many tests passed, failed and were skipped
    outcomes.py skips LOG       a line for each test that was skipped or tried again

It knows the output of `cargo test`, and our own lines `NAME: N passed, N failed, N skipped`, `SKIPPED TEST: why` and `RETRIED TEST: why`.
"""

import pathlib
import re
import sys

TOTALS = (
    re.compile(r"test result: \S+ (\d+) passed; (\d+) failed; (\d+) ignored"),
    re.compile(r"[\w-]+: (\d+) passed, (\d+) failed(?:, (\d+) skipped)?$"),
)


def counts(lines: list[str]) -> list[int]:
    totals = [found for line in lines for pattern in TOTALS if (found := pattern.match(line))]
    return [sum(int(found[column] or 0) for found in totals) for column in (1, 2, 3)]


def skips(lines: list[str]) -> list[str]:
    skipped = [f"skipped {found[1]}" for line in lines if (found := re.match(r"SKIPPED (.*)", line) or re.match(r"test (.*) \.\.\. ignored", line))]
    retried = [f"tried again {line.removeprefix('RETRIED ')}" for line in lines if line.startswith("RETRIED ")]
    unnamed = counts(lines)[2] - len(skipped)
    if unnamed > 0:
        skipped.append(f"skipped {unnamed} tests that the log does not name")
    return skipped + retried


def main() -> None:
    question, log = sys.argv[1:]
    lines = pathlib.Path(log).read_text(errors="replace").splitlines()
    if question == "counts":
        print(*counts(lines))
    else:
        for line in skips(lines):
            print(line)


if __name__ == "__main__":
    main()
