"""Each load of `quorate bench` runs against `quorate dev`."""

import json

import pytest
from rig import Dev


@pytest.fixture(scope="module")
def dev(binary, module_folder):
    return Dev(binary, module_folder).up()


@pytest.mark.parametrize("load", ["put", "get", "cas --keys 100", "range", "mixed --rate 500", "watch --clients 50"])
def test_a_load_has_answers_and_no_errors(dev, load):
    report = json.loads(dev.quorate("bench", *load.split(), "--duration-s", 1, "--output", "json"))
    print(f"{load}: {report['per_second']:.0f}/s, {report['latency']}")
    assert report["operations"] > 0
    assert not report["errors"]
