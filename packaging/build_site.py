#!/usr/bin/env python3
"""Builds the manual as a site with search.

The pages stay where they are in the repository, so their links hold in both places. `docs/README.md` gives the order of the sidebar. A page
that is only linked, like a benchmark's results, comes last, and other linked files are copied as they are.
"""

from __future__ import annotations

import argparse
import os
import re
import shutil
import subprocess
import sys
import tempfile
from pathlib import Path

ROOT = Path(__file__).resolve().parent.parent
FRONT = ROOT / "README.md"
INDEX = ROOT / "docs/README.md"
LINK = re.compile(r"\]\((?!https?:|#)([^)#]+)")
SETTINGS = """
[book]
title = "Quorate"

[output.html]
no-section-label = true
playground.runnable = false
"""


def linked_files() -> set[Path]:
    """All files to which links lead from the front page."""
    found, unread = {FRONT}, [FRONT]
    while unread:
        page = unread.pop()
        for target in LINK.findall(page.read_text()):
            file = Path(os.path.normpath(page.parent / target))
            if file.is_file() and file not in found:
                found.add(file)
                if file.suffix == ".md":
                    unread.append(file)
    return found


def summary(pages: set[Path]) -> str:
    """The sidebar, in mdBook's format."""
    lines = ["[Quorate](README.md)", "[The manual](docs/README.md)"]
    unlisted = pages - {FRONT, INDEX}
    for line in INDEX.read_text().splitlines():
        if line.startswith("## "):
            lines.append(f"\n# {line[3:]}\n")
        elif row := re.match(r"\| \[([^]]+)\]\(([^)#]+)\)", line):
            page = Path(os.path.normpath(INDEX.parent / row[2]))
            unlisted.discard(page)
            lines.append(f"- [{row[1]}]({page.relative_to(ROOT)})")
    lines.append("\n# In the repository\n")
    for page in sorted(unlisted):
        title = page.read_text().splitlines()[0].lstrip("# ")
        lines.append(f"- [{title}]({page.relative_to(ROOT)})")
    return "\n".join(lines) + "\n"


def build(mdbook: str, site: Path) -> None:
    files = linked_files()
    with tempfile.TemporaryDirectory() as folder:
        source = Path(folder) / "src"
        for file in files:
            copy = source / file.relative_to(ROOT)
            copy.parent.mkdir(parents=True, exist_ok=True)
            if file.suffix == ".md":
                # mdBook makes index.html of a README.md, and leaves the links to it as they are.
                copy.write_text(LINK.sub(lambda link: link[0].replace("README.md", "index.md"), file.read_text()))
            else:
                shutil.copy(file, copy)
        (source / "SUMMARY.md").write_text(summary({file for file in files if file.suffix == ".md"}))
        (source.parent / "book.toml").write_text(SETTINGS)
        subprocess.run([mdbook, "build", folder, "--dest-dir", site], check=True)


def main() -> None:
    parser = argparse.ArgumentParser(description="Builds the manual as a site with search, in a folder that it empties first.")
    parser.add_argument("--out", type=Path, default=ROOT / "target/site", help="the folder (default: target/site)")
    site = parser.parse_args().out.resolve()
    mdbook = shutil.which("mdbook")
    if not mdbook:
        sys.exit("this needs mdBook: run `cargo install --locked mdbook`")
    if site.exists() and any(site.iterdir()) and not (site / "print.html").exists():
        sys.exit(f"{site} has other files, which mdBook would delete: name an empty folder")
    build(mdbook, site)
    print(f"open {site / 'index.html'}")


if __name__ == "__main__":
    main()
