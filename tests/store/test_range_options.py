"""Each option of a range reaches the store through etcd's API, alone and in a transaction."""

import base64

import pytest
from rig import Cluster, b64

#: The puts get the revisions from 2 on. So `b` is created at 2 and changed at 7, `a` at 3 and 6, `d` at 4, and `c` at 5.
PUTS = [("b", "0"), ("a", "0"), ("d", "1"), ("c", "4"), ("a", "3"), ("b", "2")]
FOUND = [
    ({}, "a3 b2 c4 d1"),
    ({"revision": 4}, "a0 b0 d1"),
    ({"limit": 2}, "a3 b2"),
    ({"keys_only": True}, "a b c d"),
    ({"count_only": True}, ""),
    ({"min_mod_revision": 5}, "a3 b2 c4"),
    ({"max_mod_revision": 5}, "c4 d1"),
    ({"min_create_revision": 3}, "a3 c4 d1"),
    ({"max_create_revision": 3}, "a3 b2"),
    ({"sort_order": "DESCEND"}, "d1 c4 b2 a3"),
    ({"sort_order": "ASCEND", "sort_target": "CREATE"}, "b2 a3 d1 c4"),
    ({"sort_order": "ASCEND", "sort_target": "MOD"}, "d1 c4 a3 b2"),
    ({"sort_order": "ASCEND", "sort_target": "VALUE"}, "d1 b2 a3 c4"),
]


@pytest.fixture(scope="module")
def node(binary, module_folder):
    node = Cluster(binary, module_folder, 1).up()[0]
    revisions = [node.call("kv/put", key=b64(key), value=b64(value))["header"]["revision"] for key, value in PUTS]
    assert revisions == list("234567")
    return node


def pairs(answer):
    return " ".join((base64.b64decode(kv["key"]) + base64.b64decode(kv.get("value", ""))).decode() for kv in answer.get("kvs", []))


@pytest.mark.parametrize(("options", "found"), FOUND, ids=[str(options) for options, _ in FOUND])
def test_an_option_of_a_range_has_its_effect(node, options, found):
    request = {"key": b64("a"), "range_end": b64("z"), **options}
    assert pairs(node.call("kv/range", **request)) == found
    assert pairs(node.call("kv/txn", success=[{"request_range": request}])["responses"][0]["response_range"]) == found
