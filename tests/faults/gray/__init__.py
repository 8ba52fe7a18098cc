"""Machines that half fail, with real processes: ours or etcd's. `bench/gray` runs all rows, and `test_gray.py` a few. Needs root.

| module    | has                                                             |
|-----------|-----------------------------------------------------------------|
| `rows`    | the faults, and who is to blame for each                        |
| `site`    | a cluster in namespaces of its own, with its nodes in order     |
| `clients` | puts, gets, renewals, a watch and a lock's holder at every node |
| `trial`   | one row on one system, and what the clients saw                 |
"""
