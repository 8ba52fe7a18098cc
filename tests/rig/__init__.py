"""What the end-to-end tests, the suites in conformance/ and the benchmarks share. Only the plugins need more than Python's standard library.

| module       | has                                                         |
|--------------|-------------------------------------------------------------|
| `cluster`    | `Node`, `Cluster` and `Dev`: start, kill, pause and restart |
| `client`     | requests and commands to a node                             |
| `process`    | any other program, and the promise that none is left behind |
| `network`    | a network namespace for each node, and faults of its links  |
| `links`      | delay on those links                                        |
| `disks`      | disks that are full or slow, and syncs that hang or fail    |
| `pauses`     | for how long a node owed an answer and gave none            |
| `namespaces` | a network and mounts for the test itself                    |
| `ports`      | free ports                                                  |
| `pki`        | certificates                                                |
| `programs`   | programs of other projects, and earlier releases of ours    |
| `moto`       | `Moto`: an emulator of AWS's services                       |
| `waiting`    | `until`                                                     |
| `plugin`     | options, marks, fixtures and the summary for pytest         |
| `schedule`   | the order of the tests, and how long each took              |
| `leniency`   | folders in memory and patient nodes, for some files         |
"""

from .client import UNREACHABLE, Answer, Client, b64
from .cluster import Cluster, Dev, Etcd, Node
from .network import Network
from .pki import Authority
from .ports import HOST, free_port, is_listening
from .process import Process, RefusedError, attempt, new_folder, run, workspace
from .programs import ROOT, TARGET
from .waiting import PATIENCE_S, until

__all__ = [
    "HOST", "PATIENCE_S", "ROOT", "TARGET", "UNREACHABLE", "Answer", "Authority", "Client", "Cluster", "Dev", "Etcd", "Network", "Node", "Process",
    "RefusedError", "attempt", "b64", "free_port", "is_listening", "new_folder", "run", "until", "workspace",
]
