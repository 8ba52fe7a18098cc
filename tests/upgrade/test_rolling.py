"""Three nodes of an earlier release become nodes of this one under load. The first run builds that release from the git history."""

import pytest
from rig import Cluster
from rig.programs import release

from .rolling import SETTINGS, upgrade

pytestmark = pytest.mark.long


@pytest.mark.parametrize(("commit", "kinds"), [("456937c", []), ("943fda6", ["consensus", "quorum", "gossip"])], ids=["456937c", "943fda6"])
def test_no_request_fails_and_no_write_is_lost(binary, folder, commit, kinds):
    upgrade(Cluster(release(commit), folder, settings=SETTINGS), binary, kinds)
