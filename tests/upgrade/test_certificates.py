"""Proxies of the last release and of this one share an automatic certificate."""

import pytest
from proxy.harness import Proxy, until
from proxy.layer4 import connect
from proxy.pebble import ACCOUNT, ORDER, Pebble
from proxy.test_acme import create_services
from proxy.test_services import Operator
from rig import Cluster
from rig.programs import release

pytestmark = pytest.mark.long


def test_each_release_serves_what_the_other_has_ordered_and_the_account_stays(binary, folder):
    with Operator(Cluster(binary, folder, 1).up()) as operator, Pebble() as pebble:
        create_services(operator, pebble)
        serial = lambda domain: until(f"{domain} has a certificate", lambda: pebble.serial(connect(pebble.tls_port), domain), despite=(OSError,))
        start = lambda program, state: Proxy(program, None, "--state", folder / state, environment=operator.environment)
        with start(release("dbda395"), "first"):
            old = serial("a.test")
        with start(binary, "second"):
            assert serial("a.test") == old
            operator.do("service update web --set", 'tls.acme.domains=["a.test", "b.test"]')
            new = serial("b.test")
        with start(release("dbda395"), "third"):
            assert serial("b.test") == new
        assert (pebble.count(ACCOUNT), pebble.count(ORDER)) == (1, 2)
