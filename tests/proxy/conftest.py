"""The options and the mark of the proxy's tests."""

import pytest

pytest.register_assert_rewrite("proxy.http2_frames", "proxy.http2_hpack", "proxy.http2_messages", "proxy.http2_roles")


def pytest_addoption(parser: pytest.Parser) -> None:
    group = parser.getgroup("proxy", "tests/proxy")
    group.addoption("--haproxy", action="store_true", help="test_http2.py tests HAProxy, as a second opinion on the rules; it breaks some")
    group.addoption("--policy", default="round-robin", help="of the service `web` in test_faults.py")


def pytest_configure(config: pytest.Config) -> None:
    config.addinivalue_line("markers", "service(toml): further settings for the service of the fixture `stage`")
