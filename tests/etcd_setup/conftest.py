from __future__ import annotations

from pathlib import Path

import pytest


@pytest.fixture
def etcd(binary: str, folder: Path) -> Path:
    """Our program under the name `etcd`."""
    (folder / "bin").mkdir()
    (folder / "bin/etcd").symlink_to(binary)
    return folder / "bin/etcd"
