"""The pages of the manual, and the commands on them.

What a page says of its commands is in its fences, where readers do not see the second word. Fences in HTML comments prepare something that
readers have.

| a fence begins with | what happens |
| --- | --- |
| `sh` | each command has to end with 0 |
| `sh interrupt` | each command has to go on until it is interrupted, as with Ctrl-C |
| `sh dev` | the command is `quorate dev`, and the page's cluster is started with its flags |
| `sh no-test` | nothing: the commands need another machine, a package, or a long time |
| `LANGUAGE file=NAME` | the text is written to that file before the first command. A file `.mjs` can import the TypeScript client |

| a comment after a command | what is compared |
| --- | --- |
| `# => TEXT`, also on lines of its own | the whole output, where `...` stands for anything and spaces count as one |
| `# fails: TEXT` | the command ends with another status than 0, and says that |
"""

from __future__ import annotations

import dataclasses
import re
import shutil
import subprocess
from collections.abc import Iterator
from pathlib import Path

from rig import ROOT

PAGES = [ROOT / "README.md", *sorted(ROOT.glob("clients/*/README.md")), *sorted((ROOT / "docs").rglob("*.md"))]
#: Pages whose links are checked, but whose commands are not run.
OTHER_PAGES = sorted({*ROOT.glob("*.md"), *(page for top in ("bench", "conformance", "tests") for page in (ROOT / top).rglob("*.md"))} - {*PAGES})
#: Programs that a machine may lack.
FOREIGN = ("curl", "etcdctl", "jq", "openssl", "python3")


@dataclasses.dataclass
class Command:
    """A command of a page, and what the page says of it."""

    place: str
    text: str
    fence: str
    output: list[str]
    failure: str | None

    def missing(self) -> str | None:
        """A program that the command needs and that is not installed."""
        named = re.findall(r"[\w.-]+", self.text)
        return next((name for name in FOREIGN if name in named and not shutil.which(name)), None)

    def difference(self, status: str, printed: str) -> str | None:
        """How what happened differs from what the page says."""
        said = f"its status is {status}, and it prints:\n{printed}"
        if self.failure is not None:
            is_so = status not in ("0", "none") and words(self.failure) in words(printed)
            return None if is_so else f"it should fail with `{self.failure}`; {said}"
        if status != "0":
            return said
        pattern = re.escape(words("\n".join(self.output))).replace(r"\.\.\.", ".*")
        is_so = not self.output or re.fullmatch(pattern, words(printed)) is not None
        return None if is_so else f"it should print:\n{chr(10).join(self.output)}\n{said}"


def name_of(page: Path) -> str:
    return str(page.relative_to(ROOT))


def words(text: str) -> str:
    """`text` with each run of whitespace replaced by one space."""
    return " ".join(text.split())


def fences(page: Path) -> Iterator[tuple[int, str, str]]:
    """The code blocks of a page: the first line number, the words after the backticks, and the text."""
    lines = page.read_text().splitlines()
    at = 0
    while at < len(lines):
        begin = re.match(r"( *)```(.+)", lines[at])
        at += 1
        if begin:
            first = at
            while lines[at].strip() != "```":
                at += 1
            yield first + 1, begin[2].strip(), "\n".join(line[len(begin[1]) :] for line in lines[first:at])
            at += 1


def is_whole(text: str) -> bool:
    """Whether `text` is a complete shell command."""
    checked = subprocess.run(["bash", "-n"], input=text, text=True, capture_output=True, check=False)
    return checked.returncode == 0 and "here-document" not in checked.stderr and not text.endswith("\\")


def commands(page: Path) -> Iterator[Command]:
    """The commands of a page, in order."""
    for first, fence, text in fences(page):
        if fence.split()[0] != "sh":
            continue
        last, pending = None, ""
        for number, line in enumerate(text.splitlines(), first):
            if not pending and (not line.strip() or line.lstrip().startswith("#")):
                if last and line.lstrip().startswith("# =>"):
                    last.output.append(line.split("=>", 1)[1])
                continue
            pending += line
            if not is_whole(pending):
                pending += "\n"
                continue
            said = re.search(r"\s# (=>|fails:) (.*)$", pending)
            output = [said[2]] if said and said[1] == "=>" else []
            failure = said[2] if said and said[1] == "fails:" else None
            last = Command(f"{name_of(page)}:{number}", pending, fence, output, failure)
            pending = ""
            yield last
        if pending:
            raise ValueError(f"{name_of(page)}:{first}: this command has no end: {pending}")
