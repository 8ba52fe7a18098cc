"""A worker whose node stands still, one with long reports, and one whose rate is limited."""

from __future__ import annotations

import itertools
import json
import threading
import unittest
from unittest import mock

import quorate
from nodes import Cluster, until
from quorate.worker import Report, _Open

#: Longer than any test, in seconds.
NEVER_S = 3_600


class Workers(unittest.TestCase):
    @mock.patch("quorate.client.ALIVE_WITHIN_S", NEVER_S)
    @mock.patch("quorate.worker.ANSWER_WITHIN_S", NEVER_S)
    @mock.patch("quorate.standby.ANSWER_WITHIN_S", NEVER_S)
    @mock.patch("quorate.worker.OVERDUE_AFTER_S", 0.02)
    def test_heartbeats_go_to_a_further_node_and_the_first_is_not_given_up(self) -> None:
        cluster = Cluster(4)
        self.addCleanup(cluster.end)
        first, silent, failing, healthy = cluster.nodes
        silent.awake.clear()
        failing.fails_with = 503
        cluster.tasks = ["t"]
        worker = quorate.Worker(quorate.Client(cluster.endpoints), heartbeat=0.02)

        @worker.activity
        def pause(_data: object, _task: quorate.Task) -> int:
            first.awake.clear()
            worker.stop()
            return 7

        running = threading.Thread(target=worker.run, daemon=True)
        running.start()
        until("heartbeats arrive", lambda: len(healthy.asked) >= 3)
        first.awake.set()
        until("the worker ends", lambda: not running.is_alive())
        self.assertEqual([report for report in cluster.reports if report != {"taskToken": "t"}], [{"taskToken": "t", "output": "7"}])
        self.assertEqual(silent.connections, 1)

    def test_a_long_report_does_not_share_its_request(self) -> None:
        worker = quorate.Worker(quorate.Client([]))
        for due, size in enumerate((400_000, 1_400_000, 1)):
            worker._open[str(due)] = _Open(str(due), quorate.Task(""), lambda _: Report({}), due, True, Report({"output": "x" * size}))
        self.assertEqual([len(worker._take_due()) for _ in range(3)], [1, 1, 1])

    def test_a_limit_on_the_rate_keeps_no_workflow_from_being_registered(self) -> None:
        app, client, numbers = quorate.App(build="one"), quorate.Client([]), itertools.count(1)
        for name in "abcde":

            @app.workflow(name=name)
            async def nothing(_ctx: quorate.Context) -> None: ...

        def answer(_method: str, path: str, body: str, *_: object) -> tuple[int, object]:
            number = next(numbers)
            self.assertLess(number, 20)
            if not path.endswith("/builds"):
                return 403, {"error": " ".join(sorted(json.loads(body)["builds"]))}
            return (200, {"current": "one", "adopts": []}) if number % 3 else (429, {"error": "too many requests"})

        with mock.patch.object(client, "request", answer), self.assertLogs("quorate.worker"):
            self.assertRaisesRegex(quorate.PermissionDenied, "a/one b/one c/one d/one e/one", app.run, client)

    def test_a_function_without_a_name_needs_one_for_its_activity(self) -> None:
        with self.assertRaisesRegex(TypeError, "give the activity a name"):
            quorate.Worker(quorate.Client([])).activity(lambda _data, _task: 7)
