"""Which files a step reads. A step, or a part of it, need not run again while the contents of these files stay the same.

| part                        | reads                                                                                                  |
|-----------------------------|--------------------------------------------------------------------------------------------------------|
| the tests of a crate        | the crate and its dependencies, as `cargo metadata` lists them                                         |
| a file of end-to-end tests  | the shared crates, the products that it mentions, the rig, what it imports, the helpers in its folders |
| both                        | each path of the repository that their source has in quotes                                            |

The store counts as shared, since the other products run on it.
Rejected: the dependencies of the program, which are all crates. A proxy's crate is linked into a node, but a test of the store does not run it.
A dependency that these rules miss delays a failure until the next run in a fresh clone, in which everything runs.
"""

from __future__ import annotations

import functools
import hashlib
import json
import posixpath
import re
import subprocess
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from pathlib import Path

#: The files that each part of a step reads. A step that can only run as a whole has the one part WHOLE.
Parts = dict[str, set[str]]
WHOLE = ""

#: The folder of each product's crates, and the words by which a test gives away that it uses the product.
PRODUCTS = {
    "crates/workflows": re.compile(r"workflow|execution|activit|stepfunctions|jsonata|demo", re.IGNORECASE),
    "crates/proxy": re.compile(r'prox(y|ies)|"services?[" ]|/(live-)?services|demo', re.IGNORECASE),
    "crates/jlb": re.compile(r"jlb|fleet|demo", re.IGNORECASE),
}
#: These tests take their commands from pages and from recorded programs, so their own words tell nothing.
OF_ALL_PRODUCTS = ("tests/upgrade", "tests/dev")
OF_ALL_FILES = ("tests/manual",)
#: A test that has the rig build the TypeScript client reads its sources.
TYPESCRIPT = "clients/typescript"
BUILDS_TYPESCRIPT = re.compile(r"typescript_(client|project)")
CARGO_SETTINGS = ("Cargo.toml", "Cargo.lock", ".cargo", "rustfmt.toml", "clippy.toml", "rust-toolchain.toml")
RIG = ("tests/rig", "tests/run", "tests/pytest.ini", "tests/requirements.txt", "tests/conftest.py", "clients/python")

IMPORT = re.compile(r"^[ \t]*(?:from[ \t]+([\w.]+)[ \t]+import[ \t]+(\([^)]*\)|.*)|import[ \t]+([\w.]+))", re.MULTILINE)
QUOTED_PATH = re.compile(r'"([\w./-]*/[\w./-]*)["{]|join\("([\w.-]+)"')


@dataclass(frozen=True)
class Crate:
    name: str
    folder: str
    #: The folders of the workspace's crates that it is built from, and of those that only its tests need.
    dependencies: tuple[str, ...] = ()
    test_dependencies: tuple[str, ...] = ()


class Tree:
    """The files of the repository. Each is read once, so a new `Tree` is needed to see a change."""

    def __init__(self, root: Path, files: Iterable[str], crates: Iterable[Crate]) -> None:
        self.root = root
        self.files = set(files)
        self.crates = {crate.folder: crate for crate in crates}
        #: The files in each folder, at any depth. A file also stands for itself.
        self.contents: dict[str, set[str]] = {}
        for file in self.files:
            path = file
            while path:
                self.contents.setdefault(path, set()).add(file)
                path = posixpath.dirname(path)
        self.text = functools.cache(self.read_text)
        self.hash = functools.cache(self.read_hash)
        self.named_by = functools.cache(self.find_named)

    def under(self, *paths: str) -> set[str]:
        return {file for path in paths for file in self.contents.get(path, ())}

    def digest(self, files: Iterable[str], salt: str) -> str:
        lines = [salt, *(f"{file} {self.hash(file)}" for file in sorted(files))]
        return hashlib.sha256("\n".join(lines).encode()).hexdigest()

    def with_dependencies(self, folders: Iterable[str]) -> set[str]:
        found: set[str] = set()
        waiting = list(folders)
        while waiting:
            folder = waiting.pop()
            if folder not in found and folder in self.crates:
                found.add(folder)
                waiting += self.crates[folder].dependencies
        return found

    def sources(self, folders: Iterable[str]) -> set[str]:
        """What these crates are compiled from, without their dependencies and their folders of tests."""
        files = self.under(*CARGO_SETTINGS)
        for folder in folders:
            files |= self.under(folder) - self.under(f"{folder}/tests")
        return files

    def and_named(self, files: set[str]) -> set[str]:
        return files.union(*(self.named_by(file) for file in files if file.endswith((".rs", ".py"))))

    def find_named(self, file: str) -> set[str]:
        """The files whose path, or whose folder's path, a source has in quotes: from the root, or behind `../`."""
        named: set[str] = set()
        for with_slash, joined in QUOTED_PATH.findall(self.text(file)):
            path = re.sub(r"^/?(\.\./)+", "", with_slash or joined).rstrip("/")
            named |= self.under(path, posixpath.normpath(posixpath.join(posixpath.dirname(file), with_slash)) if ".." in with_slash else "")
        return named

    def read_text(self, file: str) -> str:
        return (self.root / file).read_text(errors="replace")

    def read_hash(self, file: str) -> str:
        path = self.root / file
        return f"{hashlib.sha256(path.read_bytes()).hexdigest()} {path.stat().st_mode & 0o100}"


def read_tree(root: Path) -> Tree:
    """All files that git does not ignore, as they are now."""
    listed = subprocess.check_output(["git", "ls-files", "-z", "--cached", "--others", "--exclude-standard"], cwd=root, text=True)
    return Tree(root, (file for file in listed.split("\0") if (root / file).is_file()), read_crates(root))


def read_crates(root: Path) -> list[Crate]:
    def folders(dependencies: Iterable[dict[str, str]]) -> tuple[str, ...]:
        return tuple(posixpath.relpath(dependency["path"], root) for dependency in dependencies if "path" in dependency)

    crates = []
    metadata = json.loads(subprocess.check_output(["cargo", "metadata", "--no-deps", "--format-version=1"], cwd=root))
    for package in metadata["packages"]:
        folder = posixpath.relpath(posixpath.dirname(package["manifest_path"]), root)
        built_from = folders(dependency for dependency in package["dependencies"] if dependency["kind"] != "dev")
        crates.append(Crate(package["name"], folder, built_from, folders(package["dependencies"])))
    return crates


def is_under(file: str, paths: Iterable[str]) -> bool:
    return any(file == path or file.startswith(f"{path}/") for path in paths)


def under(*paths: str) -> Callable[[Tree], Parts]:
    return lambda tree: {WHOLE: tree.under(*paths)}


def workspace(tree: Tree) -> Parts:
    return {WHOLE: tree.under(*CARGO_SETTINGS) | tree.and_named(tree.under(*tree.crates))}


def manifests(tree: Tree) -> Parts:
    return {WHOLE: tree.under("Cargo.lock", "deny.toml") | {file for file in tree.files if file.endswith("Cargo.toml")}}


def python(tree: Tree) -> Parts:
    return {WHOLE: tree.under("ruff.toml", "clients/python") | {file for file in tree.files if file.endswith(".py")}}


def simulations(tree: Tree) -> Parts:
    command = {file for file in tree.under("crates") if "simulat" in posixpath.basename(file) and "/src/" in file}

    def of(name: str) -> set[str]:
        folders = [crate.folder for crate in tree.crates.values() if crate.name == name]
        return command | tree.sources(tree.with_dependencies(folders or tree.crates))

    return {"store": of("quorate-checker"), "herd": of("quorate-herd-simulation")}


def crate_tests(tree: Tree) -> Parts:
    def of(crate: Crate) -> set[str]:
        dependencies = tree.with_dependencies([*crate.dependencies, *crate.test_dependencies])
        return tree.sources(dependencies) | tree.and_named(tree.under(crate.folder))

    return {crate.name: of(crate) for crate in tree.crates.values()}


def shared_crates(tree: Tree) -> set[str]:
    return {folder for folder in tree.crates if not is_under(folder, [*PRODUCTS, "xtask"])}


def store_and(*paths: str) -> Callable[[Tree], Parts]:
    """The store and the other shared crates, with their tests."""
    return lambda tree: {WHOLE: tree.under(*CARGO_SETTINGS, *shared_crates(tree), *paths)}


def test_files(tree: Tree) -> Parts:
    shared = tree.sources(shared_crates(tree)) | tree.under(*RIG)
    products = {path: tree.sources(tree.with_dependencies(folder for folder in tree.crates if is_under(folder, [path]))) for path in PRODUCTS}

    def of(test: str) -> set[str]:
        if is_under(test, OF_ALL_FILES):
            return tree.files
        modules = imported_by(tree, test)
        folders = {posixpath.dirname(module) for module in modules} - {"tests"}
        files = shared | tree.and_named(modules) | {file for file in tree.under(*folders) if not is_test(file) and not file.endswith(".md")}
        for path, words in PRODUCTS.items():
            if is_under(test, OF_ALL_PRODUCTS) or any(words.search(module) or words.search(tree.text(module)) for module in modules):
                files |= products[path]
        if any(BUILDS_TYPESCRIPT.search(tree.text(module)) for module in modules):
            files |= tree.under(TYPESCRIPT)
        return files

    return {test: of(test) for test in sorted(tree.under("tests", "conformance")) if is_test(test)}


def is_test(file: str) -> bool:
    return posixpath.basename(file).startswith("test_") and file.endswith(".py")


def imported_by(tree: Tree, test: str) -> set[str]:
    """The file, its conftest.py, and all modules of the repository that they import, without the rig."""
    found: set[str] = set()
    waiting = [test, f"{posixpath.dirname(test)}/conftest.py"]
    while waiting:
        file = waiting.pop()
        if file in found or file not in tree.files or is_under(file, RIG):
            continue
        found.add(file)
        for origin, names, whole in IMPORT.findall(tree.text(file)):
            module = (origin or whole).lstrip(".").replace(".", "/")
            dots = len(origin) - len(origin.lstrip("."))
            beside = posixpath.dirname(file) + "/.." * max(dots - 1, 0)
            for home in [beside] if dots else [beside, "tests", "conformance"]:
                path = posixpath.normpath(f"{home}/{module}")
                waiting += [f"{path}.py", f"{path}/__init__.py", *(f"{path}/{name}.py" for name in re.findall(r"\w+", names))]
    return found
