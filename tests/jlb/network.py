"""A fleet of JLB in network namespaces. This thread is the router, and each other machine hangs on it by a veth pair.

Machine n has the address 10.90.n.2. No packet leaves these namespaces.
"""

from __future__ import annotations

import contextlib
import functools
import json
import os
import pathlib
import socket
import subprocess
import threading
from collections.abc import Callable, Iterator
from typing import Any

import rig
from rig import ROOT, Cluster, Process, workspace
from rig.namespaces import network_of, own_namespaces

HERE = pathlib.Path(__file__).resolve().parent
SERVICE, SERVICE6 = "203.0.113.1", "2001:db8:f::1"
CLIENT, CLIENT6 = "192.0.2.10", "2001:db8:c::10"
#: The client has so many addresses from CLIENT on.
CLIENT_ADDRESSES = 32
CLUSTER = "10.90.0.1"
#: So many cores have a queue of their own at each machine.
CORES = min(os.cpu_count() or 1, 32)
PATHS = ["native-xdp", "generic-xdp", "user-space"]
FAMILIES = {socket.AF_INET: (SERVICE, CLIENT), socket.AF_INET6: (SERVICE6, CLIENT6)}
until = functools.partial(rig.until, patience_s=60)


@contextlib.contextmanager
def open_lab(binary: str) -> Iterator[Lab]:
    """Raises PermissionError if this user may not have namespaces."""
    with workspace() as home, own_namespaces():  # the folder is removed last, when its mounts are out of sight
        yield Lab(binary, home)


def shell(script: str) -> str:
    return rig.run("sh", "-ec", script)


def in_background(work: Callable[..., object], *arguments: object) -> None:
    def quietly() -> None:
        with contextlib.suppress(OSError):
            work(*arguments)

    threading.Thread(target=quietly, daemon=True).start()


def are_all_up(status: Any) -> bool:
    """Whether each machine in the JSON of `jlb status` answers, knows the fleet, and has its flows."""
    reports = [machine["report"] for machine in status["machines"]]
    return all(report and report["revision"] == status["revision"] and not report["recalling"] and not report.get("claiming") and not report.get("setting_up") for report in reports)


def compile_bpf(source: pathlib.Path, out: pathlib.Path) -> None:
    headers = f"-I{ROOT}/crates/jlb/datapath/bpf -I/usr/include/$(uname -m)-linux-gnu"
    shell(f"clang-14 -O2 -g -Wall -Wextra -Werror -target bpfel {headers} -c {source} -o {out}")


class Machine(Process):
    """A network namespace. As a process, it is the role that runs there."""

    def __init__(self, number: int, home: pathlib.Path) -> None:
        self.number, self.role, self.flags = number, "", ""
        super().__init__(home / f"{self.address}.log")
        #: The process that holds the namespace open.
        self.holder = Process(home / f"holder-{number}.log").spawn("unshare", "--net", "sh", "-c", "echo ready; exec sleep infinity")
        self.holder.says("ready")

    @property
    def address(self) -> str:
        return f"10.90.{self.number}.2"

    @property
    def cable(self) -> str:
        """The router's end of its veth pair."""
        return f"to-{self.number}"

    @property
    def enter(self) -> list[str]:
        return ["nsenter", "-n", "-t", str(self.holder.pid)]

    def inside(self) -> contextlib.AbstractContextManager[None]:
        """Sockets and processes that this thread makes meanwhile belong to the machine."""
        return network_of(self.holder.pid)

    def shell(self, script: str) -> str:
        with self.inside():
            return shell(script)

    def socket(self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM, protocol: int = 0) -> socket.socket:
        with self.inside():
            return socket.socket(family, kind, protocol)

class Lab:
    """The router, a cluster of one node, and the client. Only `open_lab` may make one, since it changes the routes of its network."""

    def __init__(self, binary: str, home: pathlib.Path) -> None:
        self.binary, self.home = os.path.abspath(binary), home
        self.machines: list[Machine] = []
        shell(f"""
            ip address add {CLUSTER} dev lo; ip route add blackhole default; ip -6 route add blackhole default
            cd /proc/sys/net
            for it in ipv4/ip_forward ipv6/conf/all/forwarding; do echo 1 > $it; done
            # By addresses, protocol and ports, as a real router does. Policy 1 would take the hash of the client's socket, which changes with each retransmission.
            for it in ipv4 ipv6; do echo 55 > $it/fib_multipath_hash_fields; echo 3 > $it/fib_multipath_hash_policy; done
            for it in ipv4/conf/all/rp_filter ipv4/conf/default/rp_filter ipv6/conf/default/accept_dad ipv4/icmp_ratemask; do echo 0 > $it; done
            echo 16384 > ipv4/tcp_child_ehash_entries || true # since Linux 6.1, an agent need not look through the sockets of all machines
            mkdir {self.home}/pins; mount -t bpf bpf {self.home}/pins
            mkdir {self.home}/state; mount -t tmpfs tmpfs {self.home}/state # real machines do not all sync on the disk of the node
            mkdir {self.home}/sys; mount -t sysfs sysfs {self.home}/sys
        """)
        compile_bpf(HERE / "frames.bpf.c", self.home / "frames.bpf.o")
        self.cluster = Cluster(self.binary, self.home, 1, base_port=2379).up()
        self.run("relay", [self.binary, "proxy", "--protocol", "tcp", "--threads", "1", "--listen", f"{CLUSTER}:2379", "--to", self.cluster.endpoints])
        self.client = self.plug()
        self.client.shell(f"""
            ip route add local 192.0.2.0/24 dev lo; ip address add {CLIENT} dev eth0; ip address add {CLIENT6} dev eth0 nodad
            ip route replace default via 10.90.1.1 src {CLIENT}; ip -6 route replace default via 2001:db8:1::1 src {CLIENT6}
        """)
        shell(f"ip route add 192.0.2.0/24 via {self.client.address}; ip route add {CLIENT6} via 2001:db8:1::2")

    def run(self, log: str, command: list[str], **options: Any) -> Process:
        return Process(self.home / f"{log}.log").spawn(*command, **options)

    def plug(self) -> Machine:
        """A new machine. As on a real wire, its packets are cut to size and have their checksums."""
        machine = Machine(len(self.machines) + 1, self.home)
        self.machines.append(machine)
        n, cable = machine.number, machine.cable
        machine.shell("echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad")
        queues = f"numtxqueues {CORES} numrxqueues {CORES}"
        shell(f"""
            ip link add {cable} up {queues} type veth peer name eth0 netns {machine.holder.pid} {queues}; ethtool -K {cable} tx off
            ip address add 10.90.{n}.1/24 dev {cable}; ip address add 2001:db8:{n}::1/64 dev {cable} nodad
        """)
        for core in range(CORES):  # a queue that two cores feed overflows whenever the one that empties it has other work
            (self.home / f"sys/class/net/{cable}/queues/tx-{core}/xps_cpus").write_text(f"{1 << core:x}")
        machine.shell(f"""
            ethtool -K eth0 tx off; ip link set lo up; ip link set eth0 up
            ip address add {machine.address}/24 dev eth0; ip address add 2001:db8:{n}::2/64 dev eth0 nodad
            ip route add default via 10.90.{n}.1; ip -6 route add default via 2001:db8:{n}::1
        """)
        return machine

    def prepare(self, role: str, flags: str = "") -> Machine:
        machine = self.plug()
        machine.role, machine.flags = role, flags
        if "native-xdp" in flags:  # what XDP sends into a veth pair arrives only if the other end has a program too
            shell(f"ip link set {machine.cable} xdpdrv object {self.home}/frames.bpf.o program pass")
        return machine

    def start(self, machine: Machine, binary: str | None = None) -> Machine:
        """All hosts of a lab share their cores with each other and with other tests, so a host judges them only if its flags say so."""
        line = f"{machine.role} {machine.flags} --endpoints {CLUSTER}:2379 --pins {self.home}/pins"
        if machine.role == "host-agent" and "--cpu-max" not in line and not binary:
            line += " --cpu-max 0"
        return machine.spawn(*machine.enter, binary or self.binary, *line.split(), environment={"STATE_DIRECTORY": f"{self.home}/state"})

    def add(self, role: str, flags: str = "") -> Machine:
        return self.start(self.prepare(role, flags))

    def clean(self, machine: Machine) -> None:
        machine.shell(f"{self.binary} jlb clean --pins {self.home}/pins")

    def route(self, *ingresses: Machine) -> None:
        """Spreads the services' packets over these ingresses, by a hash modulo their number."""
        shell(f"ip route replace {SERVICE} " + " ".join(f"nexthop via {machine.address}" for machine in ingresses))
        shell(f"ip route replace {SERVICE6} " + " ".join(f"nexthop via 2001:db8:{machine.number}::2" for machine in ingresses))

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return self.cluster.attempt(*line.split())

    def quorate(self, line: str) -> Any:
        return json.loads(self.cluster.quorate(*line.split(), "--output", "json"))

    def reports(self) -> dict[str, Any]:
        return {machine["address"]: machine["report"] for machine in self.quorate("jlb status")["machines"]}

    def settle(self) -> None:
        """Waits until the fleet is exactly the machines whose roles run, and all of them know it."""
        running = {machine.address for machine in self.machines if machine.pid}

        def is_settled() -> bool:
            done = self.attempt("jlb status --output json")
            status = json.loads(done.stdout or '{"machines": []}')
            return are_all_up(status) and {machine["address"] for machine in status["machines"]} == running

        try:
            until("all machines know the fleet", is_settled)
        except TimeoutError as error:
            raise TimeoutError(f"{error}\n{self.attempt('jlb status').stdout}") from None
