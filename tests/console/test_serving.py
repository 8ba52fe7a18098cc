"""How a node serves the console's files."""

from __future__ import annotations

from rig import Dev


def test_a_node_serves_the_files_under_a_strict_policy_and_with_tags(node):
    for name, kind in [("", "text/html"), ("console.js", "text/javascript"), ("console.css", "text/css"), ("icon.svg", "image/svg+xml")]:
        with node.open(f"GET /console/{name}") as response:
            assert response.status == 200 and response.read()
            assert response.headers["content-type"].startswith(kind)
            policy, tag = response.headers["content-security-policy"], response.headers["etag"]
        assert "default-src 'none'" in policy and "frame-ancestors 'none'" in policy and "unsafe" not in policy
        assert node.request(f"GET /console/{name}", headers={"if-none-match": f'"old", W/{tag}'}) == (304, "")
        assert node.request(f"GET /console/{name}", headers={"if-none-match": '"old"'}).status == 200
    assert node.request("HEAD /console/") == (200, "")
    assert "== preact " in node.do("GET /console/licenses.txt").text
    for request in ("GET /console/nothing", "GET /console/../Cargo.toml", "GET /consoles", "POST /console/"):
        assert node.request(request).status == 404, request


def test_only_a_browser_is_sent_from_the_root_to_the_console(node):
    html = {"accept": "text/html,application/xhtml+xml,*/*;q=0.8"}
    for path in ("/", "/console"):
        with node.open(f"GET {path}", headers=html) as response:
            assert (response.status, response.headers["location"]) == (302, "console/")
    assert node.request("GET /", headers={"accept": "*/*"}) == (404, "404 page not found\n")
    call = {**html, "x-amz-target": "AWSStepFunctions.NoSuchOperation", "content-type": "application/x-amz-json-1.0"}
    assert "__type" in node.request("POST /", {}, call).json()


def test_dev_prints_the_address(binary, folder):
    dev = Dev(binary, folder, 1).up()
    assert f"console: {dev[0].url}/console/" in dev.process.log.read_text()
