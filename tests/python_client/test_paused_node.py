"""The client while the node at its first endpoint stands still."""

import time
from concurrent.futures import ThreadPoolExecutor

import quorate


def test_an_acknowledged_write_is_not_undone_by_an_older_one(cluster):
    for key in ("m0", "m1", "m2"):
        writer = quorate.Client(cluster.addresses[:2])
        with quorate.Client(cluster.addresses[:2]).lock(f"locks/{key}", duration=20) as lock:
            cluster[0].pause()
            for value in (b"old", b"new"):
                writer.request("PUT", f"/v1/kv/{key}", value, headers={"quorate-fence": lock.token})
            cluster[0].resume()
            time.sleep(1)  # it now gets the first request
            assert cluster[1].do(f"GET /v1/kv/{key}").text == "new"


def test_eight_locks_of_one_client_are_kept(cluster):
    client, lost = quorate.Client(cluster.addresses[:2]), []
    locks = [client.lock(f"many/{number}", duration=5).acquire() for number in range(8)]
    for lock in locks:
        lock.on_failure(lost.append)
    cluster[0].pause()
    time.sleep(7)  # longer than the locks last
    cluster[0].resume()
    time.sleep(0.5)
    with ThreadPoolExecutor(len(locks)) as pool:
        for lock in locks:
            pool.submit(lock.release)
    assert lost == []
