"""Three nodes of the previous release become nodes of this one under load.

The first run builds that release from the git history, unless `--release COMMIT=PATH` names its program.
"""

import pytest
from rig import Cluster, until
from rig.programs import release

from .rolling import SETTINGS, upgrade

pytestmark = pytest.mark.long
KINDS = ["consensus", "quorum", "gossip"]


def test_no_request_fails_and_no_write_is_lost(binary, folder):
    upgrade(Cluster(release("dbda395"), folder, settings=SETTINGS), binary, KINDS)


def test_a_node_of_an_earlier_release_is_told_how_to_upgrade(binary, folder):
    first, second, last = Cluster(release("943fda6"), folder).up()
    first.insist("put", "a", 1)
    last.stop()
    last.binary = binary
    last.start()
    until("it says why", lambda: "the other side is release 0.1.0" in last.said())
    until("the others hear how", lambda: "or stop all of them and start the newer release" in first.said())
    for node in (first, second):
        node.stop()
        node.binary = binary
    for node in (first, second):
        node.start()
    assert last.insist("get", "a", "--print-value-only") == "1"
