"""Gets that share a question to the tail are still linearizable."""

import time
from concurrent.futures import ThreadPoolExecutor

from events.test_events import members
from rig import Dev

DELAY_MS = 100
WRITERS = 8


def test_a_get_at_a_distant_head_sees_what_the_tail_has_just_acknowledged(binary, folder):
    dev = Dev(binary, folder, 2).up()
    dev.quorate("chain", "copies", 2)
    dev.quorate("fault", "slow-network", 2, "--by", f"{DELAY_MS}ms")
    head, tail = (dev[number - 1] for number in members(dev[0]))

    def values_read(writer):
        found = []
        for value in range(10):
            # The writers drift apart, so that some get begins in each part of another one's round trip.
            time.sleep(2 * DELAY_MS / 1000 * writer / WRITERS)
            tail.do(f"PUT /v1/kv/k{writer}", str(value))
            found.append(head.request(f"GET /v1/kv/k{writer}").text)
        return found

    with ThreadPoolExecutor(WRITERS) as writers:
        assert list(writers.map(values_read, range(WRITERS))) == [list("0123456789")] * WRITERS
