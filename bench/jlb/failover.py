#!/usr/bin/env python3
"""What clients see when the holder of an address loses power: JLB's pair next to keepalived with HAProxy. Needs what run.py needs.

Two machines on a switch have a server each. A client behind the router starts a connection every 10 ms, and has lasting ones to both servers.

| figure | meaning |
| --- | --- |
| first success | from the loss of power to the first answer on a connection that began after it |
| last failure | from the loss of power to the start of the last connection that had no answer within 0.5 s |
| broken | lasting connections to the surviving machine's server that do not answer 15 s later |

JLB's targets are 0.5 s and none broken.
"""

from __future__ import annotations

import argparse
import contextlib
import dataclasses
import os
import pathlib
import random
import socket
import sys
import threading
import time

sys.path[:0] = [str(pathlib.Path(__file__).resolve().parents[2] / folder) for folder in ("bench", "tests")]
from common import ROOT, say, spread, table
from jlb.echo import serve_tcp
from jlb.network import Lab, in_background, open_lab, shell, until
from jlb.switch import LOCAL, FileFleet, SwitchMachine, connect, plug
from rig.programs import from_debian

NEW_EVERY_S, ASK_EVERY_S = 0.01, 0.1
#: A new connection fails if it has no answer for so long. Its first SYN is repeated only after a second.
PATIENCE_S = 0.5
#: HAProxy's default checks need up to 12 s to give up a server.
WATCH_S = 15
LASTING_PER_SERVER = 20
#: HAProxy has port 80.
SERVER_PORT = 8080


@dataclasses.dataclass
class Settings:
    """Lines for the files of keepalived and HAProxy."""

    vrrp: str
    backup_priority: int
    haproxy: list[str]


#: HAProxy has no default for this timeout. Debian's file has 5 s.
DEFAULTS = Settings("", 100, ["timeout connect 5s"])
#: The higher a backup's priority, the sooner it takes over.
TUNED = Settings("version 3\nadvert_int 0.1", 253, ["timeout connect 100ms", "retries 3", "option redispatch 1", "default-server inter 100ms fall 2"])


@dataclasses.dataclass
class Outcome:
    first_success_s: float
    last_failure_s: float
    broken: int


class JlbPair(FileFleet):
    def __init__(self, lab: Lab) -> None:
        super().__init__(lab, f'[services.web]\nserve = ["{LOCAL}:80"]')

    def start(self, machine: SwitchMachine) -> None:
        """With no flag but those for its files."""
        words = ["jlb", "run", "--file", self.file, "--pins", self.lab.home / "pins", "--state", self.lab.home / "state"]
        machine.spawn(*machine.enter, self.lab.binary, *words)


class KeepalivedPair:
    def __init__(self, lab: Lab, settings: Settings) -> None:
        self.lab = lab
        self.machines = [plug(lab), plug(lab)]
        for machine in self.machines:
            serve_tcp(machine, SERVER_PORT)
        self.start(self.machines[0], settings, settings.backup_priority + 1)
        until("the first machine has the address", self.holders)
        self.start(self.machines[1], settings, settings.backup_priority)
        self.machines[1].says("Entering BACKUP STATE")

    def start(self, machine: SwitchMachine, settings: Settings, priority: int) -> None:
        """Both programs are in the machine's process group, so they lose power together."""
        home = self.lab.home / f"keepalived-{machine.number}"
        home.mkdir()
        vrrp = ["interface eth0", "virtual_router_id 1", f"priority {priority}", settings.vrrp, "virtual_ipaddress {", LOCAL, "}"]
        (home / "keepalived.conf").write_text("\n".join(["vrrp_instance web {", *vrrp, "}", ""]))
        servers = [f"server s{host.number} {host.address}:{SERVER_PORT} check" for host in self.machines]
        proxy = ["listen web", "mode tcp", "bind :80", "balance roundrobin", "timeout client 50s", "timeout server 50s"]
        (home / "haproxy.cfg").write_text("\n".join([*proxy, *settings.haproxy, *servers, ""]))
        script = f"""
            {from_debian("haproxy", "haproxy")} -db -f {home}/haproxy.cfg &
            exec {from_debian("keepalived", "keepalived")} --dont-fork --log-console --no-syslog --vrrp \
                --use-file {home}/keepalived.conf --pid {home}/main.pid --vrrp_pid {home}/vrrp.pid
        """
        machine.spawn(*machine.enter, "sh", "-c", script)

    def holders(self) -> list[SwitchMachine]:
        return [machine for machine in self.machines if f"{LOCAL}/" in machine.shell("ip address show eth0")]


class Client:
    def __init__(self, lab: Lab, servers: list[SwitchMachine]) -> None:
        self.lab = lab
        self.lasting: dict[int, list[socket.socket]] = {server.number: [] for server in servers}
        #: When each new connection began, and when it had its answer.
        self.attempts: list[tuple[float, float | None]] = []
        self.has_ended = threading.Event()
        until("both servers have their lasting connections", self.add_lasting, despite=(OSError, IndexError), pause_s=0.01)
        in_background(self.keep_connecting)
        in_background(self.keep_asking)

    def add_lasting(self) -> bool:
        connection, number = connect(self.lab.client, patience_s=PATIENCE_S)
        if len(self.lasting[number]) < LASTING_PER_SERVER:
            self.lasting[number].append(connection)
        else:
            connection.close()
        return all(len(connections) == LASTING_PER_SERVER for connections in self.lasting.values())

    def keep_connecting(self) -> None:
        due = time.monotonic()
        while not self.has_ended.wait(due - time.monotonic()):
            in_background(self.attempt)
            due += NEW_EVERY_S

    def attempt(self) -> None:
        began = time.monotonic()
        answered = None
        with contextlib.suppress(OSError, IndexError):
            connection, _ = connect(self.lab.client, patience_s=PATIENCE_S)
            connection.close()
            if time.monotonic() - began <= PATIENCE_S:
                answered = time.monotonic()
        self.attempts.append((began, answered))

    def keep_asking(self) -> None:
        while not self.has_ended.wait(ASK_EVERY_S):
            for connections in self.lasting.values():
                for connection in connections:
                    with contextlib.suppress(OSError):
                        connection.send(b"?")

    def end(self) -> None:
        self.has_ended.set()
        time.sleep(2 * PATIENCE_S)  # for the last attempts


def is_alive(connection: socket.socket) -> bool:
    """Whether a last question comes back, after the echoes of all earlier ones."""
    with contextlib.suppress(OSError):
        connection.sendall(b"!")
        while echo := connection.recv(1 << 16):
            if echo.endswith(b"!"):
                return True
    return False


def measure(lab: Lab, pair: JlbPair | KeepalivedPair) -> Outcome:
    client = Client(lab, pair.machines)
    time.sleep(2 + random.random())  # so that the loss falls anywhere between two heartbeats
    [holder] = pair.holders()
    [survivor] = [machine for machine in pair.machines if machine is not holder]

    # Cutting takes some milliseconds. They count against each system, and no success among them counts.
    cutting = time.monotonic()
    holder.lose_power()
    cut = time.monotonic()
    time.sleep(WATCH_S)
    client.end()

    successes = [answered - cutting for began, answered in client.attempts if began > cut and answered]
    failures = [began - cutting for began, answered in client.attempts if began > cutting and not answered]
    broken = sum(not is_alive(connection) for connection in client.lasting[survivor.number])
    survivor.lose_power()
    shell("ip neighbour flush dev switch")
    return Outcome(min(successes, default=float("inf")), max(failures, default=0), broken)


def row(name: str, outcomes: list[Outcome]) -> list[str]:
    first = spread([outcome.first_success_s for outcome in outcomes])
    last = spread([outcome.last_failure_s for outcome in outcomes])
    broken = sum(outcome.broken for outcome in outcomes)
    return [name, first, last, f"{broken} of {LASTING_PER_SERVER * len(outcomes)}"]


def main() -> None:
    systems = {
        "JLB, defaults": JlbPair,
        "keepalived and HAProxy, defaults": lambda lab: KeepalivedPair(lab, DEFAULTS),
        "keepalived and HAProxy, tuned": lambda lab: KeepalivedPair(lab, TUNED),
    }
    parser = argparse.ArgumentParser(description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter)
    parser.add_argument("--binary", default=str(ROOT / "target/release/quorate"))
    parser.add_argument("--rounds", type=int, default=7)
    args = parser.parse_args()
    for name in ("keepalived", "haproxy"):
        from_debian(name, name)  # a lab has no way out
    outcomes: dict[str, list[Outcome]] = {name: [] for name in systems}
    loads = []
    for _ in range(args.rounds):
        with open_lab(args.binary) as lab:
            for name, start in systems.items():
                outcomes[name].append(measure(lab, start(lab)))
                loads.append(os.getloadavg()[0])
                print(f"{name}: {outcomes[name][-1]}", file=sys.stderr, flush=True)
    heads = ["system", "first success, s", "last failure, s", "broken connections to the surviving server"]
    figures = table(heads, [row(name, own) for name, own in outcomes.items()])
    say(f"{figures}\n\nThe median of {args.rounds} rounds, and their range. The machine's load average was {spread(loads)}.")


if __name__ == "__main__":
    main()
