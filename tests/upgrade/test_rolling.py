"""Three nodes of an earlier release become nodes of this one under load.

The first run builds that release from the git history, unless `--release COMMIT=PATH` names its program.
"""

import pytest
from rig import Cluster, run, until
from rig.programs import release

from .rolling import SETTINGS, upgrade

pytestmark = pytest.mark.long
KINDS = ["consensus", "quorum", "gossip"]


@pytest.mark.parametrize("commit", ["456937c", "943fda6", "ac2646b", "dbda395"])
def test_no_request_fails_and_no_write_is_lost(binary, folder, commit):
    upgrade(Cluster(release(commit), folder, settings=SETTINGS), binary, [] if commit == "456937c" else KINDS)


def test_the_commands_for_users_say_the_same_at_a_node_without_their_routes(binary, folder):
    commands = [
        "user create root:root", "user grant-role root root", "role create orders", "role grant-permission orders read a/ --prefix",
        "role grant orders see node *", "auth enable", "auth status", "user create shop:one", "user passwd shop:two", "user grant-role shop orders",
        "user list", "role list --output=json", "user show shop --output=json", "role show orders", "role show orders --output=json",
        "role revoke-permission orders a/ --prefix", "user revoke-role shop orders", "user delete shop", "role delete orders", "auth disable",
    ]
    said = []
    for name, program in (("old", release("943fda6")), ("new", binary)):
        [node] = Cluster(program, folder / name, 1).up()
        until("it has a feature level", lambda node=node: node.metric("quorate_feature_level"))
        said.append([run(binary, *command.split(), f"--endpoints={node.address}", "--user=root:root") for command in commands])
    assert said[0] == said[1]
