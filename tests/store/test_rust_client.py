"""The first program of the Rust client's documentation, on a real node with TLS."""

from rig import ROOT, run
from rig.programs import beside


def test_the_manual_shows_the_example():
    assert (ROOT / "crates/clients/client/examples/nightly.rs").read_text() in (ROOT / "docs/store/clients.md").read_text()


def test_the_example_runs(binary, tls_node, ca):
    run(beside(binary, "examples/nightly"), environment={"QUORATE_ENDPOINTS": tls_node.url, "SSL_CERT_FILE": str(ca.cert())})
    assert tls_node.do("GET /v1/kv/report").text == "done"
