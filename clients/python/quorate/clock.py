"""The clock on which locks and leases are counted."""

import sys
import time

#: For how long the machine was suspended, in seconds, as far as it was seen.
_suspended = 0.0


def chip_clock() -> float:
    """Seconds on a clock that never goes back, cannot be set or steered, and counts while the machine is suspended."""
    global _suspended
    if sys.platform == "darwin":
        return time.clock_gettime(time.CLOCK_MONOTONIC_RAW)  # unlike `time.monotonic`, it counts during sleep
    if not hasattr(time, "CLOCK_BOOTTIME") or not hasattr(time, "CLOCK_MONOTONIC_RAW"):
        return time.monotonic()
    # A time service steers the other clocks, by up to 8 %. Read in this order, the difference is never too large.
    with_suspend = time.clock_gettime(time.CLOCK_BOOTTIME)
    _suspended = max(_suspended, with_suspend - time.clock_gettime(time.CLOCK_MONOTONIC))
    return time.clock_gettime(time.CLOCK_MONOTONIC_RAW) + _suspended
