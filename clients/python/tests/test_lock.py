"""Locks are kept as long as any node answers, and whoever lost one is told."""

from __future__ import annotations

import threading
import time
import unittest
from unittest import mock

import quorate
from nodes import Cluster, until


class Locks(unittest.TestCase):
    def setUp(self) -> None:
        self.cluster = Cluster(2)
        self.addCleanup(self.cluster.end)
        self.client = quorate.Client(self.cluster.endpoints)

    def test_many_locks_of_one_client_outlive_a_node(self) -> None:
        lost: list[str] = []
        locks = [self.client.lock(f"many/{number}", duration=3).acquire() for number in range(8)]
        for lock in locks:
            lock.on_failure(lost.append)
        self.cluster.nodes[0].awake.clear()
        time.sleep(4)  # longer than any lock lasts unless it is renewed
        self.assertEqual(lost, [])
        for lock in locks:
            lock.check()
            lock.release()
        self.assertEqual(self.cluster.holders, {})

    def test_not_to_wait_is_not_to_wait_for_a_node_that_stands_still(self) -> None:
        for node in self.cluster.nodes:
            node.awake.clear()
        began = time.monotonic()
        client, lock = mock.patch("quorate.client.ANSWER_WITHIN_S", 0.3), mock.patch("quorate.lock.ANSWER_WITHIN_S", 0.3)
        with client, lock, self.assertRaises(quorate.Unreachable):
            self.client.lock("still").acquire(wait=0)
        self.assertLess(time.monotonic() - began, 10)

    def test_a_place_that_a_silent_node_may_have_given_is_given_back(self) -> None:
        for node in self.cluster.nodes:
            node.withholds_answers = True
        with mock.patch("quorate.lock.ANSWER_WITHIN_S", 0.3), self.assertRaises(quorate.Unreachable):
            self.client.lock("given").acquire(wait=0)
        until("the place is given", lambda: self.cluster.holders != {})
        for node in self.cluster.nodes:
            node.withholds_answers = False
            node.awake.set()
        until("all that was asked is done", lambda: any(asked.startswith("DELETE") for node in self.cluster.nodes for asked in node.asked))
        until("nobody has it", lambda: self.cluster.holders == {})

    def test_a_loss_is_reported_while_a_renewal_hangs(self) -> None:
        lost: list[str] = []
        answered = threading.Event()
        self.addCleanup(answered.set)
        with mock.patch("quorate.Lock._ask_again", lambda *_: answered.wait()):
            self.client.lock("hanging", duration=0.6).acquire().on_failure(lost.append)
            until("the holder is told", lambda: len(lost) == 1)

    def test_who_has_to_wait_leaves_the_queue(self) -> None:
        with self.client.lock("a"):
            other = self.client.lock("a")
            with self.assertRaisesRegex(quorate.Held, "somebody has it"):
                other.acquire(wait=0)
        with other:
            other.check()

    def test_a_lock_that_was_lost_ends_its_block_with_an_exception(self) -> None:
        with self.assertRaisesRegex(quorate.Lost, "it was broken"), self.client.lock("broken"):
            self.cluster.holders.clear()  # a moment before the block ends, and long before the next renewal
        with self.assertRaisesRegex(quorate.Lost, "it was broken"), self.client.lock("broken", duration=0.6) as lock:
            self.cluster.holders.clear()
            until("it is noticed", lambda: lock.remaining() == 0)
            lock.release()
        with self.assertRaisesRegex(KeyError, "its own"), self.client.lock("broken"):
            self.cluster.holders.clear()
            raise KeyError("its own")

    def test_a_lock_that_was_held_ends_its_block_without_one(self) -> None:
        with self.client.lock("held") as lock:
            self.assertTrue(lock.token)
        with self.client.lock("held") as lock:
            lock.release()
        self.assertEqual(self.cluster.holders, {})

    def test_a_lock_that_is_refused_is_refused_at_once(self) -> None:
        self.cluster.lock = lambda method, path, body: (400, b'{"error": "no locks here"}')  # type: ignore[method-assign]
        began = time.monotonic()
        with self.assertRaisesRegex(quorate.Refused, "no locks here"):
            self.client.lock("refused").acquire()
        self.assertLess(time.monotonic() - began, 5)


class Clock(unittest.TestCase):
    @unittest.skipUnless(hasattr(time, "CLOCK_BOOTTIME"), "only Linux has these clocks")
    def test_the_chip_clock_ignores_a_time_service_and_counts_a_suspend(self) -> None:
        for steered, suspended in [(13, 0), (11, 0), (11, 50)]:
            kernel = {time.CLOCK_MONOTONIC_RAW: 12, time.CLOCK_MONOTONIC: steered, time.CLOCK_BOOTTIME: steered + suspended}
            with mock.patch("time.clock_gettime", kernel.get), mock.patch("quorate.clock._suspended", 0):
                self.assertEqual(quorate.chip_clock(), 12 + suspended)
