"""Runs the commands of docs/start/jlb-pair.md on two machines of the switch. The sentence before a block says where: "On 10.0.0.11:"."""

import configparser
import re

import pytest
from manual.pages import commands
from rig import ROOT, Process, attempt

from .network import shell, until
from .switch import plug

PAGE = ROOT / "docs/start/jlb-pair.md"
UNITS = ROOT / "packaging/debian"
FIRST, SECOND, CLIENT = "10.0.0.11", "10.0.0.12", "a client"
COMMANDS_MAX = 5
#: Debian's table, on a machine that lets in only its web server's clients.
FIREWALL = """table inet filter {
    chain input { type filter hook input priority 0; policy drop; ct state established,related accept; iif lo accept; tcp dport 80 accept; }
}"""
SYSTEMCTL = """#!/bin/sh -e
[ "$1 $2" = "enable --now" ]
setting() { sed -n "s/^$1=//p" "$UNITS/$unit.service"; }
unit=$3
set -a
. "$(setting EnvironmentFile | cut -c2-)"
STATE_DIRECTORY=/var/lib/$(setting StateDirectory)
mkdir -p "$STATE_DIRECTORY"
capabilities=$(setting CapabilityBoundingSet | sed 's/CAP_/,+/g; s/ //g' | tr A-Z a-z)
setpriv --bounding-set "-all$capabilities" sh -c "exec $(setting ExecStart)" >>"$MACHINES/$ADDRESS/journal" 2>&1 &
"""
SCP = """#!/bin/sh -e
[ "$1" = -p ]
cp -p "$2" "/proc/$(cat "$MACHINES/${3%%:*}/pid")/root${3#*:}"
"""


def section(title):
    """The commands under a heading, each with the places where it runs."""
    lines = PAGE.read_text().splitlines()
    for command in commands(PAGE):
        before = "\n".join(lines[: int(command.place.split(":")[1])])
        if re.findall(r"^## (.+)", before, re.MULTILINE)[-1] == title:
            place = re.findall(r"On ([\w. ]+):\n\n```", before)[-1]
            yield command, [FIRST, SECOND] if place == "both machines" else [place]


class Reader:
    """Has two machines with the package, a firewall and a web server, and a client."""

    def __init__(self, lab):
        self.lab = lab
        self.machines = {FIRST: plug(lab), SECOND: plug(lab)}
        self.enter = {name: self.install(machine) for name, machine in self.machines.items()}
        self.enter[CLIENT] = lab.client.enter

    def install(self, machine):
        """Gives the machine files of its own. Returns the words that run a command there."""
        home = self.lab.home / "state" / machine.address
        home.mkdir()
        for name, text in (("systemctl", SYSTEMCTL), ("scp", SCP), ("nftables.conf", FIREWALL)):
            (home / name).write_text(text)
        script = f"""
            for folder in /etc /usr/bin; do
                mkdir -p {home}/upper$folder {home}/work$folder
                mount -t overlay overlay -o lowerdir=$folder,upperdir={home}/upper$folder,workdir={home}/work$folder $folder
            done
            mount -t tmpfs tmpfs /var/lib
            mount -t sysfs sysfs /sys
            mount -t bpf bpf /sys/fs/bpf
            install {home}/systemctl {home}/scp /usr/bin
            ln -sf {self.lab.binary} /usr/bin/quorate
            rm -rf /etc/quorate
            mkdir /etc/quorate
            cp {UNITS}/default-jlb /etc/default/quorate-jlb
            nft --file {home}/nftables.conf
            echo $$ > {home}/pid
            echo ready
            exec quorate jlb greet {machine.address}
        """
        server = self.lab.run(f"server-{machine.number}", [*machine.enter, "unshare", "--mount", "sh", "-ec", script])
        server.says("ready")
        return ["nsenter", "-n", "-m", "-t", server.pid, "env", f"UNITS={UNITS}", f"MACHINES={home.parent}", f"ADDRESS={machine.address}"]

    def adapted(self, text):
        for name, machine in self.machines.items():
            text = text.replace(name, machine.address)
        return text.replace("10.0.0.", "10.91.0.")

    def type(self, command, place):
        """Returns what the command prints, which has to be what the page says."""
        command.output = [self.adapted(line) for line in command.output]
        process = Process(self.lab.home / "typed.log").spawn(*self.enter[place], "bash", "-c", self.adapted(command.text))
        difference = command.difference(str(process.exit_status()), process.said())
        assert not difference, f"{command.place}: {difference}"
        return process.said()

    def follow(self, title):
        """Returns what the last command prints. A reader is slower than this test, so commands that only look may be repeated."""
        for command, places in section(title):
            for place in places:
                if command.text.startswith(("curl", "quorate jlb status")):
                    printed = self.wait(command.text, lambda command=command, place=place: self.type(command, place))
                else:
                    printed = self.type(command, place)
        return printed

    def holder(self):
        status = attempt(*self.enter[FIRST], "quorate", "jlb", "status").stdout
        rows = [line.split() for line in status.splitlines() if line.startswith(self.adapted("10.0.0.100:80"))]
        return next((machine for machine in self.machines.values() for row in rows if machine.address in row), None)

    def is_answered_by(self, *machines):
        [curl] = [command for command, places in section("Look at it") if places == [CLIENT]]

        def servers():
            answers = "".join(self.type(curl, CLIENT) for _ in range(12))
            return {machine for machine in self.machines.values() if machine.address in answers}

        self.wait("these servers answer", lambda: servers() == set(machines))

    def wait(self, what, look):
        try:
            return until(what, look, despite=(AssertionError,))
        except TimeoutError as error:
            journals = shell(f"tail -n 20 {self.lab.home}/state/*/journal")
            raise TimeoutError(f"{error}\n{journals}") from None


@pytest.mark.parametrize("machine", [FIRST, SECOND])
def test_a_machine_takes_at_most_five_commands_with_the_installation(machine):
    typed = [command.text for command, places in section("Set up") if machine in places]
    assert 0 < len(typed) <= COMMANDS_MAX - 1
    assert [text for text in typed if re.search(r"[;&|\n]", text)] == [], "each is one command"


def test_both_units_give_the_daemon_the_same_rights():
    def service(name):
        unit = configparser.ConfigParser(interpolation=None)
        unit.read(UNITS / name)
        return {key: value for key, value in unit["Service"].items() if key != "execstart"}

    assert service("quorate-jlb.service") == service("quorate-jlb@.service")
    assert "AF_PACKET" in service("quorate-jlb.service")["restrictaddressfamilies"].split()


def test_the_commands_do_what_the_page_says(lab):
    reader = Reader(lab)
    first, second = reader.machines.values()
    reader.follow("Set up")
    reader.follow("Look at it")
    reader.is_answered_by(first, second)

    holder = reader.wait("a machine holds the address", reader.holder)
    [other] = {first, second} - {holder}
    shell(f"ip link set {holder.cable} down")
    assert other.address in reader.follow("Pull a plug")
    shell(f"ip link set {holder.cable} up")
    reader.is_answered_by(first, second)

    reader.follow("Drain a machine")
    reader.is_answered_by(first)
    reader.follow("End the drain")
    reader.is_answered_by(first, second)
