"""Machines on one switch, which run from one file. The lab's thread is the switch and its router, and the lab's client is behind that router.

Machine n has the addresses 10.91.0.n and fd91::n.
"""

from __future__ import annotations

import collections
import contextlib
import json
import socket
import subprocess
from collections.abc import Iterator, Sequence
from typing import Any

import rig

from .echo import serve_tcp
from .network import Lab, Machine, shell, until

ROUTER, ROUTER6 = "10.91.0.1", "fd91::1"
#: Free addresses of the switch's network.
LOCAL, LOCAL6 = "10.91.0.100", "fd91::100"
SECRET = "0123456789abcdef0123456789abcdef"
WEB = f'[services.web]\nserve = ["{LOCAL}:80", "[{LOCAL6}]:80"]\n'


class SwitchMachine(Machine):
    @property
    def address(self) -> str:
        return f"10.91.0.{self.number}"

    @property
    def address6(self) -> str:
        return f"fd91::{self.number}"

    def cut_cable(self) -> None:
        """Its card keeps its carrier, as when the fault is further on."""
        shell(f"ip link set {self.cable} nomaster")

    def mend_cable(self) -> None:
        shell(f"ip link set {self.cable} master switch")

    def lose_power(self) -> None:
        self.cut_cable()
        self.kill()


def plug(lab: Lab) -> SwitchMachine:
    """A new machine on the switch. As on a real wire, its packets are cut to size and have their checksums."""
    shell(f"""
        ip link show switch && exit
        ip link add switch address 02:00:00:00:00:01 up type bridge; ethtool -K switch tx off
        ip address add {ROUTER}/24 dev switch; ip address add {ROUTER6}/64 dev switch nodad
        for it in /proc/sys/net/bridge/bridge-nf-call-ip*tables; do echo 0 > $it || true; done
    """)
    machine = SwitchMachine(len(lab.machines) + 1, lab.home)
    lab.machines.append(machine)
    machine.shell("echo 0 > /proc/sys/net/ipv6/conf/default/accept_dad")
    # What XDP sends into a veth pair arrives only if the other end polls.
    shell(f"ip link add {machine.cable} up master switch type veth peer name eth0 netns {machine.holder.pid}; ethtool -K {machine.cable} tx off gro on")
    machine.shell(f"""
        ethtool -K eth0 tx off; ip link set lo up; ip link set eth0 up
        ip address add {machine.address}/24 dev eth0; ip address add {machine.address6}/64 dev eth0 nodad
        ip route add default via {ROUTER}; ip -6 route add default via {ROUTER6}
    """)
    return machine


def connect(client: Machine, address: str = LOCAL, port: int = 80, patience_s: float = 10) -> tuple[socket.socket, int]:
    """A connection, and the number of its host."""
    connection = client.socket(socket.AF_INET6 if ":" in address else socket.AF_INET)
    connection.settimeout(patience_s)
    try:
        connection.connect((address, port))
        return connection, connection.recv(1)[0]
    except OSError:
        connection.close()
        raise


def hosts_of(client: Machine, count: int = 30, address: str = LOCAL, port: int = 80) -> set[int]:
    """Where so many short connections go. None may fail."""
    found: collections.Counter[int] = collections.Counter()
    for _ in range(count):
        connection, number = connect(client, address, port)
        connection.close()
        found[number] += 1
    return set(found)


@contextlib.contextmanager
def firewall(machine: Machine, hook: str, rules: str) -> Iterator[None]:
    with machine.inside():
        rig.run("nft", "--file", "-", input=f"table inet wall {{\nchain {hook} {{ type filter hook {hook} priority 0; {rules}\n}}\n}}\n")
    try:
        yield
    finally:
        machine.shell("nft delete table inet wall")


class FileFleet:
    """Machines that run `quorate jlb run`, and a server on port 80 of each."""

    def __init__(self, lab: Lab, services: str = WEB, count: int = 2, flags: str = "--path user-space", family: int = socket.AF_INET, *, is_served: bool = True) -> None:
        self.lab, self.flags, self.family = lab, flags, family
        self.file = lab.home / "jlb.toml"
        self.machines = [plug(lab) for _ in range(count)]
        self.listeners = {machine: serve_tcp(machine) for machine in self.machines}
        self.write(services)
        for machine in self.machines:
            self.start(machine)
        if is_served:
            self.settle()

    def name(self, machine: SwitchMachine) -> str:
        return machine.address if self.family == socket.AF_INET else machine.address6

    def write(self, services: str = WEB, head: str = "") -> None:
        text = f'secret = "{SECRET}"\nmachines = {json.dumps([self.name(machine) for machine in self.machines])}\n{head}\n{services}'
        self.file.with_suffix(".next").write_text(text)
        self.file.with_suffix(".next").replace(self.file)

    def start(self, machine: SwitchMachine) -> None:
        """All machines of a lab share their cores, so none judges them."""
        line = f"jlb run --file {self.file} --pins {self.lab.home}/pins --flows-max 10000 --cpu-max 0 --slow-start 0s {self.flags}"
        machine.spawn(*machine.enter, self.lab.binary, *line.split(), environment={"STATE_DIRECTORY": f"{self.lab.home}/state"})

    def attempt(self, line: str) -> subprocess.CompletedProcess[str]:
        return rig.attempt(self.lab.binary, "jlb", *line.split(), "--file", self.file)

    def jlb(self, line: str) -> str:
        return rig.process.output(self.attempt(line))

    def status(self) -> Any:
        return json.loads(self.attempt("status --output json").stdout or '{"machines": [], "services": [], "problems": []}')

    def report(self, machine: SwitchMachine) -> Any:
        return next(row["report"] for row in self.status()["machines"] if row["address"] == self.name(machine))

    def holders(self, address: str = LOCAL) -> list[SwitchMachine]:
        names = {row["address"] for row in self.status()["machines"] if row["report"] and address in row["report"]["held"]}
        return [machine for machine in self.machines if self.name(machine) in names]

    def has_problem(self, words: str) -> None:
        self.wait(f"the status says `{words}`", lambda: any(words in problem for problem in self.status()["problems"]))

    def settle(self, machines: Sequence[SwitchMachine] | None = None) -> None:
        """Waits until these machines share one fleet, in which each is an ingress for each service."""
        names = {self.name(machine) for machine in machines or self.machines}

        def is_settled() -> bool:
            status = self.status()
            rows = [row for row in status["machines"] if row["address"] in names and row["state"] in ("up", "draining")]
            is_served = all(row["announced_by"] >= len(names) and (len(row["held_by"]) == 1 or "91" not in row["service"]) for row in status["services"])
            return len(rows) == len(names) and len({row["report"]["revision"] for row in rows}) == 1 and bool(status["services"]) and is_served

        self.wait("the machines share a fleet", is_settled)

    def spreads_over(self, *hosts: Machine, address: str = LOCAL, port: int = 80) -> None:
        numbers = {host.number for host in hosts}
        self.wait("new flows go to these hosts", lambda: hosts_of(self.lab.client, 30, address, port) == numbers)

    def wait(self, what: str, is_so: Any) -> None:
        try:
            until(what, is_so, patience_s=40)
        except TimeoutError as error:
            done, logs = self.attempt("status"), "\n".join(machine.said()[-1500:] for machine in self.machines)
            raise TimeoutError(f"{error}\n{done.stdout}{done.stderr}\n{logs}") from None
