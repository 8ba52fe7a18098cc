"""BGP in a lab: BIRD on the router, and on each ingress BIRD or FRR with the configuration that we ship."""

from __future__ import annotations

import dataclasses
import json
import re
import socket
import time
from collections.abc import Callable

from rig import ROOT, Process, run
from rig.programs import from_debian

from .network import SERVICE, Lab, Machine, shell, until
from .switch import ROUTER, ROUTER6, SwitchMachine

SHIPPED = ROOT / "packaging/routing"
FRR = "/usr/lib/frr"
RTMGRP_IPV4_ROUTE = 0x40


@dataclasses.dataclass
class Uplink:
    """The addresses between an ingress and the router, besides `Machine.address`."""

    router: str
    router6: str
    ingress6: str


def uplink_of(ingress: Machine) -> Uplink:
    if isinstance(ingress, SwitchMachine):
        return Uplink(ROUTER, ROUTER6, ingress.address6)
    return Uplink(f"10.90.{ingress.number}.1", f"2001:db8:{ingress.number}::1", f"2001:db8:{ingress.number}::2")


def filled_in(name: str, ingress: Machine) -> str:
    uplink = uplink_of(ingress)
    text = (SHIPPED / name).read_text()
    for example, own in (("10.0.0.2", ingress.address), ("10.0.0.1", uplink.router), ("2001:db8::1", uplink.router6)):
        text = text.replace(example, own)
    return text


def bird(lab: Lab, name: str, config: str, enter: list[str]) -> Process:
    file = lab.home / f"{name}.conf"
    file.write_text(config)
    return lab.run(name, [*enter, from_debian("bird", "bird2"), "-f", "-c", str(file), "-s", f"{lab.home}/{name}.socket"])


def announce_by_bird(lab: Lab, ingress: Machine) -> None:
    bird(lab, f"bird-{ingress.number}", filled_in("bird.conf", ingress), ingress.enter)


def announce_by_frr(lab: Lab, ingress: Machine) -> None:
    folder = lab.home / f"frr-{ingress.number}"
    folder.mkdir()
    (folder / "frr.conf").write_text(filled_in("frr.conf", ingress))
    (folder / "vtysh.conf").touch()
    # The daemons run as the user frr, which cannot enter the lab's folder. This thread has mounts of its own.
    sockets = f"/run/frr/{ingress.number}"
    shell(f"mkdir -p /run/frr; mountpoint -q /run/frr || mount -t tmpfs none /run/frr; install -d -o frr -g frr {sockets}")
    for daemon in ("zebra", "bfdd", "bgpd"):
        lab.run(daemon, [*ingress.enter, f"{FRR}/{daemon}", "-N", str(ingress.number), "-f", "/dev/null", "-P", "0"])
        until(f"{daemon} runs", lambda daemon=daemon: f"{daemon}.vty" in shell(f"ls {sockets}"))
    run("vtysh", "--vty_socket", sockets, "--config_dir", folder, "-f", folder / "frr.conf")


def learn_routes(lab: Lab, ingresses: list[Machine], *, has_bfd: bool) -> None:
    """Lets the router spread each service over the ingresses that announce it."""
    config = """
        router id 10.90.0.1; log stderr all; protocol device { }
        protocol kernel { merge paths; ipv4 { import none; export all; }; }
        protocol kernel { merge paths; ipv6 { import none; export all; }; }
    """
    if has_bfd:
        config += 'protocol bfd { interface "*" { interval 100 ms; multiplier 3; }; }'
    for ingress in ingresses:
        for family, address in (("ipv4", ingress.address), ("ipv6", uplink_of(ingress).ingress6)):
            config += f"""
                protocol bgp {{ local as 65000; neighbor {address} as 65001; passive; bfd {"on" if has_bfd else "off"}; error wait time 1, 2;
                                {family} {{ import all; export none; }}; }}"""
    bird(lab, "bird-router", config, [])


def next_hops(service: str = SERVICE) -> set[int]:
    """The numbers of the machines to which the router sends the service's packets."""
    routes = json.loads(shell(f"ip -json {'-6' if ':' in service else '-4'} route show {service}"))
    return {number_of(hop) for route in routes for hop in route.get("nexthops", [route])}


def number_of(hop: dict[str, str]) -> int:
    """A machine's number ends the name of its cable, and on the switch its address."""
    name = hop["gateway"] if hop["dev"] == "switch" else hop["dev"]
    return int(re.split(r"[-.:]", name)[-1])


def routes_to(*ingresses: Machine, service: str = SERVICE) -> None:
    until(f"{service} is routed to {len(ingresses)} ingresses", lambda: next_hops(service) == {it.number for it in ingresses})


def seconds_until_rerouted(act: Callable[[], object]) -> float:
    """From the call of `act` to the next change of the router's routes."""
    with socket.socket(socket.AF_NETLINK, socket.SOCK_DGRAM) as changes:
        changes.bind((0, RTMGRP_IPV4_ROUTE))
        changes.settimeout(10)
        began = time.monotonic()
        act()
        changes.recv(1 << 16)
        return time.monotonic() - began
