"""Debian's Chromium, driven by Playwright. A test fails if the browser logs an error that the test has not excused."""

from __future__ import annotations

import os
import shutil
from collections.abc import Callable, Iterator
from pathlib import Path

import pytest
from playwright.sync_api import Browser, expect, sync_playwright
from proxy.test_services import Operator
from rig import PATIENCE_S, Cluster

from .tab import Tab

PATIENCE_MS = PATIENCE_S * 1000 // 2


@pytest.fixture(scope="module")
def browser(module_folder: Path) -> Iterator[Browser]:
    """One for each file: while Playwright runs, the tests of other folders could not use asyncio."""
    program = shutil.which("chromium-headless-shell") or shutil.which("chromium")  # the first needs far less CPU: it has no windows to draw
    if not program:
        pytest.fail("the tests of the console need the program chromium-headless-shell or chromium")
    expect.set_options(timeout=PATIENCE_MS)
    with sync_playwright() as playwright:
        chromium = playwright.chromium.launch(
            executable_path=Path(__file__).with_name("chromium.py"), env={**os.environ, "CHROMIUM": program},
            args=["--disable-gpu", "--disable-quic"], artifacts_dir=module_folder,
        )
        yield chromium
        chromium.close()


@pytest.fixture
def visit(browser: Browser) -> Iterator[Callable[[str], Tab]]:
    """Opens an address in a new tab. All tabs of a test share the browser's connections."""
    context = browser.new_context(viewport={"width": 1280, "height": 800})
    context.set_default_timeout(PATIENCE_MS)
    tabs: list[Tab] = []

    def open_tab(url: str) -> Tab:
        tabs.append(Tab(context.new_page()))
        tabs[-1].page.goto(url)
        return tabs[-1]

    yield open_tab
    errors = [error for tab in tabs for error in tab.unexcused()]
    context.close()
    assert errors == []


@pytest.fixture
def operator(binary: Path, folder: Path) -> Iterator[Operator]:
    with Operator(Cluster(binary, folder, 1, settings="auth.bcrypt_cost = 4").up()) as operator:
        yield operator
