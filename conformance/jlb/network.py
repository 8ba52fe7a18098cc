"""A fleet of JLB in network namespaces. This process is the router, and each other machine hangs on it by a veth pair.

Machine n has the address 10.90.n.2. All of it lives in namespaces for the network, mounts and processes, so it ends with this process.
"""

from __future__ import annotations

import contextlib
import ctypes
import dataclasses
import json
import os
import pathlib
import resource
import socket
import subprocess
import sys
import tempfile
import time
from collections.abc import Callable, Iterator
from typing import Any, TypeVar

HERE = pathlib.Path(__file__).resolve().parent
SERVICE, SERVICE6 = "203.0.113.1", "2001:db8:f::1"
CLIENT, CLIENT6 = "192.0.2.10", "2001:db8:c::10"
#: The client has so many addresses from CLIENT on.
CLIENT_ADDRESSES = 32
CLUSTER = "10.90.0.1"
INSIDE = "QUORATE_LAB_IN_NAMESPACE"
#: So many cores have a queue of their own at each machine.
CORES = min(os.cpu_count() or 1, 32)
CLONE_NEWNET = 0x40000000
T = TypeVar("T")


def enter_namespaces(suite: str) -> None:
    """Runs this program again in namespaces of its own."""
    if INSIDE in os.environ:
        hard = resource.getrlimit(resource.RLIMIT_NOFILE)[1]
        return resource.setrlimit(resource.RLIMIT_NOFILE, (hard, hard))
    unshare = ["unshare", "--net", "--mount", "--pid", "--fork", "--kill-child", "--mount-proc"]
    if os.geteuid() != 0 or subprocess.run([*unshare, "true"], check=False).returncode:
        print(f"XDP and network namespaces need root\n{suite}: 0 passed, 0 failed, 1 skipped")
        sys.exit(0)
    clean = {name: value for name, value in os.environ.items() if not name.startswith(("QUORATE_", "ETCD"))}
    with tempfile.TemporaryDirectory(prefix="jlb-") as home, contextlib.suppress(KeyboardInterrupt):
        sys.exit(subprocess.run([*unshare, sys.executable, *sys.argv], env={**clean, INSIDE: home}, check=False).returncode)
    sys.exit(130)


def shell(script: str) -> str:
    done = subprocess.run(["sh", "-ec", script], capture_output=True, text=True, check=False)
    assert done.returncode == 0, f"{script}\n{done.stderr}"
    return done.stdout


def until(what: str, is_so: Callable[[], T], patience_s: float = 60) -> T:
    deadline = time.monotonic() + patience_s
    while not (found := is_so()):
        assert time.monotonic() < deadline, f"waited {patience_s} s for: {what}"
        time.sleep(0.05)
    return found


def compile_bpf(source: pathlib.Path, out: pathlib.Path) -> None:
    headers = f"-I{HERE.parents[1]}/crates/jlb/datapath/bpf -I/usr/include/$(uname -m)-linux-gnu"
    shell(f"clang-14 -O2 -g -Wall -Wextra -Werror -target bpfel {headers} -c {source} -o {out}")


@dataclasses.dataclass
class Machine:
    number: int
    #: The process that holds its namespace open.
    holder: subprocess.Popen[bytes]
    role: str = ""
    flags: str = ""
    process: subprocess.Popen[bytes] | None = None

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

    @contextlib.contextmanager
    def inside(self) -> Iterator[None]:
        """Sockets and processes that this thread makes meanwhile belong to the machine."""
        libc = ctypes.CDLL(None)
        with open(f"/proc/{self.holder.pid}/ns/net") as own, open("/proc/thread-self/ns/net") as before:
            assert libc.setns(own.fileno(), CLONE_NEWNET) == 0
            try:
                yield
            finally:
                libc.setns(before.fileno(), CLONE_NEWNET)

    def shell(self, script: str) -> str:
        with self.inside():
            return shell(script)

    def socket(self, family: int = socket.AF_INET, kind: int = socket.SOCK_STREAM, protocol: int = 0) -> socket.socket:
        with self.inside():
            return socket.socket(family, kind, protocol)

    def kill(self) -> None:
        assert self.process
        self.process.kill()
        self.process.wait()


class Lab:
    """The router, a cluster of one node, and the client."""

    def __init__(self, binary: str) -> None:
        self.binary, self.home = os.path.abspath(binary), pathlib.Path(os.environ[INSIDE])
        self.machines: list[Machine] = []
        shell(f"""
            ip link set lo up; ip address add {CLUSTER} dev lo; ip route add blackhole default; ip -6 route add blackhole default
            cd /proc/sys/net
            for it in ipv4/ip_forward ipv6/conf/all/forwarding ipv4/fib_multipath_hash_policy ipv6/fib_multipath_hash_policy; do echo 1 > $it; done
            for it in ipv4/conf/all/rp_filter ipv4/conf/default/rp_filter ipv6/conf/default/accept_dad ipv4/icmp_ratemask; do echo 0 > $it; done
            echo 16384 > ipv4/tcp_child_ehash_entries || true # since Linux 6.1, an agent need not look through the sockets of all machines
            mkdir {self.home}/pins; mount -t bpf bpf {self.home}/pins
            mkdir {self.home}/sys; mount -t sysfs sysfs {self.home}/sys
        """)
        compile_bpf(HERE / "frames.bpf.c", self.home / "frames.bpf.o")
        self.run("cluster", [self.binary, "dev", "--nodes", "1", "--data", str(self.home / "cluster")])
        self.run("cluster", [self.binary, "proxy", "--protocol", "tcp", "--threads", "1", "--listen", f"{CLUSTER}:2379", "--to", "127.0.0.1:2379"])
        self.client = self.plug()
        self.client.shell(f"""
            ip route add local 192.0.2.0/24 dev lo; ip address add {CLIENT} dev eth0; ip address add {CLIENT6} dev eth0
            ip route replace default via 10.90.1.1 src {CLIENT}; ip -6 route replace default via 2001:db8:1::1 src {CLIENT6}
        """)
        shell(f"ip route add 192.0.2.0/24 via {self.client.address}; ip route add {CLIENT6} via 2001:db8:1::2")
        until("the cluster", lambda: self.attempt("put ready yes").returncode == 0)

    def run(self, log: str, command: list[str]) -> subprocess.Popen[bytes]:
        with open(self.home / f"{log}.log", "ab") as file:
            return subprocess.Popen(command, stdin=subprocess.DEVNULL, stdout=file, stderr=file)

    def plug(self) -> Machine:
        """A new machine. As on a real wire, its packets are cut to size and have their checksums."""
        holder = subprocess.Popen(["unshare", "--net", "sh", "-c", "echo; exec cat"], stdin=subprocess.PIPE, stdout=subprocess.PIPE)
        assert holder.stdout and holder.stdout.readline()
        machine = Machine(len(self.machines) + 1, holder)
        self.machines.append(machine)
        n, cable = machine.number, machine.cable
        machine.shell("echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad")
        queues = f"numtxqueues {CORES} numrxqueues {CORES}"
        shell(f"""
            ip link add {cable} up {queues} type veth peer name eth0 netns {holder.pid} {queues}; ethtool -K {cable} tx off
            ip address add 10.90.{n}.1/24 dev {cable}; ip address add 2001:db8:{n}::1/64 dev {cable}
        """)
        for core in range(CORES):  # a queue that two cores feed overflows whenever the one that empties it has other work
            (self.home / f"sys/class/net/{cable}/queues/tx-{core}/xps_cpus").write_text(f"{1 << core:x}")
        machine.shell(f"""
            ethtool -K eth0 tx off; ip link set lo up; ip link set eth0 up
            ip address add {machine.address}/24 dev eth0; ip address add 2001:db8:{n}::2/64 dev eth0
            ip route add default via 10.90.{n}.1; ip -6 route add default via 2001:db8:{n}::1
        """)
        return machine

    def prepare(self, role: str, flags: str = "") -> Machine:
        machine = self.plug()
        machine.role, machine.flags = role, flags
        if "native-xdp" in flags:  # what XDP sends into a veth pair arrives only if the other end has a program too
            shell(f"ip link set {machine.cable} xdpdrv object {self.home}/frames.bpf.o program pass")
        return machine

    def start(self, machine: Machine) -> Machine:
        line = f"{machine.role} {machine.flags} --endpoints {CLUSTER}:2379 --pins {self.home}/pins"
        machine.process = self.run(machine.address, [*machine.enter, self.binary, *line.split()])
        return machine

    def add(self, role: str, flags: str = "") -> Machine:
        return self.start(self.prepare(role, flags))

    def clean(self, machine: Machine) -> None:
        machine.shell(f"{self.binary} jlb clean --pins {self.home}/pins")

    def route(self, *ingresses: Machine) -> None:
        """Spreads the services' packets over these ingresses, by a hash modulo their number."""
        shell(f"ip route replace {SERVICE} " + " ".join(f"nexthop via {machine.address}" for machine in ingresses))
        shell(f"ip route replace {SERVICE6} " + " ".join(f"nexthop via 2001:db8:{machine.number}::2" for machine in ingresses))

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return subprocess.run([self.binary, *line.split(), "--endpoints", "127.0.0.1:2379"], capture_output=True, text=True, check=False)

    def quorate(self, line: str) -> Any:
        done = self.attempt(f"{line} --output json")
        assert done.returncode == 0, done.stderr
        return json.loads(done.stdout)

    def reports(self) -> dict[str, Any]:
        return {machine["address"]: machine["report"] for machine in self.quorate("jlb status")["machines"]}

    def settle(self) -> None:
        """Waits until the fleet is exactly the machines whose roles run, and all of them know it."""
        running = {machine.address for machine in self.machines if machine.process and machine.process.poll() is None}

        def is_settled() -> bool:
            done = self.attempt("jlb status --output json")
            status = json.loads(done.stdout or '{"machines": []}')
            reports = [machine["report"] for machine in status["machines"]]
            is_current = all(report and report["revision"] == status["revision"] and not report["recalling"] and not report.get("claiming") for report in reports)
            return is_current and {machine["address"] for machine in status["machines"]} == running

        try:
            until("all machines know the fleet", is_settled)
        except AssertionError as error:
            raise AssertionError(f"{error}\n{self.attempt('jlb status').stdout}{self.logs()}") from None

    def logs(self) -> str:
        return "".join(f"{log.stem}  {line}\n" for log in sorted(self.home.glob("10.*.log")) for line in log.read_text().splitlines()[-6:])
