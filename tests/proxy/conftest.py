"""The options, the mark and the shared fixture of the proxy's tests."""

from collections.abc import Iterator
from pathlib import Path

import pytest
from rig import Cluster

pytest.register_assert_rewrite("proxy.http2_frames", "proxy.http2_hpack", "proxy.http2_messages", "proxy.http2_roles")


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("proxy", "tests/proxy")
    group.addoption("--haproxy", action="store_true", help="test_http2.py tests HAProxy, as a second opinion on the rules; it breaks some")
    group.addoption("--policy", default="round-robin", help="of the service `web` in test_faults.py")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "service(toml): further settings for the service of the fixture `stage`")


@pytest.fixture
def operator(request: pytest.FixtureRequest, binary: str, folder: Path) -> Iterator[object]:
    """An `Operator` of a cluster with one node, or as many as an indirect parameter says."""
    from .test_services import Operator

    with Operator(Cluster(binary, folder, getattr(request, "param", 1), settings="auth.bcrypt_cost = 4").up()) as operator:
        yield operator
