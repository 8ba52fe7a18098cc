"""JLB's alerts. This file opens no lab, in which promtool could not be fetched."""

import pytest
from rig import ROOT, run
from rig.programs import from_debian


@pytest.mark.long
def test_the_alerts_fire_as_their_own_tests_say():
    run(from_debian("promtool", "prometheus"), "test", "rules", ROOT / "packaging/monitoring/jlb-rules.test.yml")
