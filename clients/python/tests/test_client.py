"""Which node is asked, and what becomes of a request when one falls silent."""

from __future__ import annotations

import io
import os
import pickle
import threading
import unittest
from unittest import mock

import quorate
from nodes import Cluster, until
from quorate.node import addresses

KEY = "/v1/kv/a"


class Requests(unittest.TestCase):
    def cluster(self, count: int) -> Cluster:
        cluster = Cluster(count)
        self.addCleanup(cluster.end)
        return cluster

    def test_an_older_write_does_not_undo_a_newer_one_when_its_node_wakes(self) -> None:
        cluster = self.cluster(2)
        silent, client = cluster.nodes[0], quorate.Client(cluster.endpoints)
        silent.falls_silent = True  # after it has said that it is there
        self.assertEqual(client.request("PUT", KEY, "old", timeout=1), (200, {"revision": 2}))
        self.assertEqual(client.request("PUT", KEY, "new")[0], 200)
        silent.awake.set()
        until("the node does what it was asked", lambda: silent.asked == [f"PUT {KEY}"])
        self.assertEqual(client.request("GET", KEY), (200, "new"))

    def test_a_node_that_stands_still_is_not_sent_the_request(self) -> None:
        cluster = self.cluster(2)
        still = cluster.nodes[0]
        still.awake.clear()
        with mock.patch("quorate.client.ALIVE_WITHIN_S", 0.5):
            client = quorate.Client(cluster.endpoints)
            self.assertEqual(client.request("POST", "/v1/keyspaces", "{}"), (200, {"is": "done"}))
        still.awake.set()
        self.assertEqual((still.asked, cluster.nodes[1].asked), ([], ["POST /v1/keyspaces"]))

    def test_requests_share_a_connection_but_processes_do_not(self) -> None:
        cluster = self.cluster(1)
        [node], client = cluster.nodes, quorate.Client(cluster.endpoints)
        for _ in range(3):
            client.request("PUT", KEY, "v")
        self.assertEqual(node.connections, 1)
        with mock.patch("os.getpid", return_value=os.getpid() + 1):
            client.request("PUT", KEY, "v")
        pickle.loads(pickle.dumps(client)).request("PUT", KEY, "v")
        self.assertEqual(node.connections, 3)

    def test_a_kept_connection_that_has_ended_fails_no_request(self) -> None:
        cluster = self.cluster(1)
        [node], client = cluster.nodes, quorate.Client(cluster.endpoints)
        node.hangs_up = True
        self.assertEqual([client.request("POST", "/v1/keyspaces", "{}")[0] for _ in range(3)], [200] * 3)
        self.assertEqual(len(node.asked), 3)

    def test_a_node_that_stands_still_is_not_sent_the_request_on_a_kept_connection(self) -> None:
        cluster = self.cluster(2)
        still, client = cluster.nodes[0], quorate.Client(cluster.endpoints)
        client.request("GET", KEY)
        still.awake.clear()
        with mock.patch("quorate.client.ALIVE_WITHIN_S", 0.5):
            self.assertEqual(client.request("POST", "/v1/keyspaces", "{}"), (200, {"is": "done"}))
        still.awake.set()
        self.assertEqual((still.asked, cluster.nodes[1].asked), ([f"GET {KEY}"], ["POST /v1/keyspaces"]))

    def test_what_has_no_operation_id_is_not_asked_twice(self) -> None:
        cluster = self.cluster(2)
        cluster.nodes[0].falls_silent = True
        client = quorate.Client(cluster.endpoints)
        with self.assertRaises(quorate.Unknown):
            client.request("POST", "/v1/keyspaces", "{}", timeout=1)
        self.assertEqual(cluster.nodes[1].asked, [])

    def test_a_request_that_kills_nodes_is_repeated_once_and_a_lock_goes_on(self) -> None:
        cluster = self.cluster(3)
        cluster.nodes[0].dies_of_requests = cluster.nodes[1].dies_of_requests = True
        client = quorate.Client(cluster.endpoints)
        for method, path in [("GET", KEY), ("PUT", KEY), ("POST", "/v3/kv/range")]:
            with self.assertRaises(quorate.Unknown):
                client.request(method, path)
        self.assertEqual([node.connections for node in cluster.nodes], [3, 3, 0])
        with client.lock("job") as lock:
            self.assertGreater(lock.remaining(), 0)

    def test_nodes_that_never_got_the_request_do_not_use_up_its_repetition(self) -> None:
        cluster = self.cluster(4)
        cluster.nodes[0].dies_of_requests = True
        cluster.nodes[1].awake.clear()
        cluster.nodes[2].awake.clear()
        with mock.patch("quorate.client.ALIVE_WITHIN_S", 0.5):
            self.assertEqual(quorate.Client(cluster.endpoints).request("GET", KEY)[0], 200)

    def test_a_keyspace_that_takes_no_operation_ids_is_written_without_one_and_once(self) -> None:
        cluster = self.cluster(2)
        cluster.takes_ids = False
        client = quorate.Client(cluster.endpoints)
        self.assertEqual(client.request("PUT", KEY, "new")[0], 200)
        self.assertEqual(cluster.values[KEY], b"new")
        status, answer = client.request("PUT", KEY, "newer", headers={"idempotency-key": "7"})
        self.assertEqual(status, 409, answer)  # who wants an id is told

    def test_a_busy_node_is_passed_over(self) -> None:
        cluster = self.cluster(2)
        client = quorate.Client(cluster.endpoints)
        cluster.nodes[0].fails_with = 429
        self.assertEqual(client.put("a", "new"), 2)
        cluster.nodes[1].fails_with = 429
        self.assertEqual(client.request("GET", KEY)[0], 429)

    def test_a_write_at_which_a_node_fails_may_have_been_done(self) -> None:
        cluster = self.cluster(1)
        cluster.nodes[0].fails_with = 500
        client = quorate.Client(cluster.endpoints)
        with self.assertRaises(quorate.Unknown):
            client.put("a", "new")
        with self.assertRaises(quorate.Refused):
            client.entries("a")

    def test_threads_do_not_push_each_other_back_to_a_dead_node(self) -> None:
        cluster = self.cluster(2)
        dead, client = cluster.nodes[0], quorate.Client(cluster.endpoints)
        dead.awake.clear()
        with mock.patch("quorate.client.ALIVE_WITHIN_S", 0.5):
            together = threading.Barrier(8)

            def read() -> None:
                together.wait()
                client.request("GET", KEY)

            threads = [threading.Thread(target=read) for _ in range(8)]
            for thread in threads:
                thread.start()
            for thread in threads:
                thread.join()
            until("each thread has tried it", lambda: dead.connections == 8)
            client.request("GET", KEY)
        self.assertEqual((dead.connections, len(cluster.nodes[1].asked)), (8, 9))

    def test_a_body_that_can_be_read_once_is_sent_whole_to_each_node(self) -> None:
        cluster = self.cluster(2)
        cluster.nodes[0].falls_silent = True
        client = quorate.Client(cluster.endpoints)
        client.request("PUT", KEY, io.BytesIO(b"all of it"), timeout=1)
        self.assertEqual(cluster.values[KEY], b"all of it")

    def test_a_value_comes_as_it_is_when_it_is_no_json(self) -> None:
        cluster = self.cluster(1)
        client = quorate.Client(cluster.endpoints)
        values: list[tuple[str | bytes, object]] = [("gr\u00fcn", "gr\u00fcn"), (b"\xff", b"\xff"), ('{"a": 1}', {"a": 1}), ("", {})]
        for value, comes_as in values:
            client.request("PUT", KEY, value)
            self.assertEqual(client.request("GET", KEY), (200, comes_as))


class Endpoints(unittest.TestCase):
    def test_endpoints_are_written_in_many_ways(self) -> None:
        for endpoints, means in [
            ("127.0.0.1:2379", ["127.0.0.1:2379"]),
            (" a:1, http://b:2/ ,HTTP://c:3,", ["a:1", "b:2", "c:3"]),
            (["http://[::1]:2379/", " d:4 "], ["[::1]:2379", "d:4"]),
            (("a:1, b:2",), ["a:1", "b:2"]),
        ]:
            self.assertEqual(addresses(endpoints), means)
            self.assertEqual(quorate.Client(endpoints).node_count, len(means))

    def test_one_endpoint_that_means_nothing_leaves_the_others(self) -> None:
        cluster = Cluster(1)
        self.addCleanup(cluster.end)
        client = quorate.Client(["ftp://127.0.0.1:1", "127.0.0.1:none", *cluster.endpoints])
        self.assertEqual(client.request("GET", "/v1/nodes")[0], 200)
        with self.assertRaisesRegex(quorate.Unreachable, "an address begins with http:// or https://"):
            quorate.Client("ftp://127.0.0.1:1").request("GET", "/v1/nodes")
