"""The faults. Each says first which nodes it makes unhealthy, ends by itself, and returns whom it has met. None ends the elder's process."""

from __future__ import annotations

import collections
import contextlib
import random
import shutil
import time
from collections.abc import Callable, Iterator, Sequence

from rig import Node, until
from rig.disks import can_be_slow
from rig.links import delayed
from rig.network import Link, between, flapping, towards

from .stage import Stage
from .store import write_ballast

#: How long before a fault it is announced: longer than a worker waits for tasks at one node.
NOTICE_S = 2.5


class Faults:
    def __init__(self, stage: Stage, chance: random.Random) -> None:
        self.stage, self.chance = stage, chance
        #: While this is set, some node runs the previous release, so the feature level stays low and nodes may go back.
        self.holds_level = True
        #: The nodes that the present fault makes unhealthy, and whether the clients of the transfers are told of them beforehand.
        self.blamed: list[Node] = []
        self.is_announced = False

    def rounds(self, names: Sequence[str] | None = None) -> Iterator[Callable[[], str]]:
        """Every kind once in a random order, again and again; or only the kinds with these names."""
        kinds = [self.kill, self.kill_zone, self.pause, self.cut, self.cut_link, self.delay, self.full_disk, self.lost_disk]
        kinds += [self.clock_jump, self.upgrade, self.backup, self.replace, *[self.slow_disk] * can_be_slow()]
        kinds += [self.kill_by_role, self.kill_two, self.split, self.drain_and_replace]
        # The previous release does not get over these.
        gray = [self.rejecting_link, self.flapping_link, self.lossy_node, self.large_packets_lost, self.thin_link, self.reaches_only_one]
        gray += [self.slow_syncs, self.hanging_disk, self.failing_disk, self.deaf_node, self.mute_node]
        chosen = [getattr(self, name) for name in names] if names else kinds + gray
        while True:
            for kind in self.chance.sample(chosen, len(chosen)):
                if not self.stage.is_upgraded() and not self.holds_level:
                    yield self.upgrade
                if kind not in gray or self.stage.is_upgraded():
                    yield kind
                elif set(chosen) <= set(gray):
                    self.holds_level = False  # nothing else could be done

    def blame(self, *nodes: Node) -> None:
        self.blamed = list(nodes)
        if self.is_announced and len(nodes) < len(self.stage.nodes):
            self.stage.announced = self.blamed
            self.hold(NOTICE_S, NOTICE_S)

    def victim(self, node: Node) -> Node:
        self.blame(node)
        return node

    def links(self, some: Sequence[Node], others: Sequence[Node]) -> list[Link]:
        return between(map(self.stage.place, some), map(self.stage.place, others))

    def endure(self, fault: contextlib.AbstractContextManager[object]) -> None:
        with fault:
            self.hold(10, 25)

    def hold(self, least_s: float, most_s: float) -> None:
        end = time.monotonic() + self.chance.uniform(least_s, most_s)
        while time.monotonic() < end:
            self.stage.look_after()
            time.sleep(0.1)

    def endure_with_ballast(self, fault: contextlib.AbstractContextManager[object]) -> None:
        """For the faults that the small writes of the loads would not show."""
        end = time.monotonic() + 15
        with fault:
            while time.monotonic() < end:
                write_ballast(self.stage)
                self.hold(0.2, 0.2)

    def any_node(self) -> Node:
        return self.chance.choice(self.stage.nodes)

    def mortal(self) -> Node:
        return self.chance.choice(self.stage.nodes[1:])

    def kill(self) -> str:
        return self.kill_all([self.mortal()])

    def kill_by_role(self) -> str:
        """Each role is as likely as any other, however many nodes have it."""
        mortals = {node.number: node for node in self.stage.nodes[1:]}
        holders = collections.defaultdict(list)
        for chain in self.stage.get("chains")["chains"]:
            members = [member["node"] for member in chain["members"]]
            roles = {"a head": members[:1], "a middle member": members[1:-1], "a tail": members[-1:], "the swami": [chain["swami"]]}
            for role, numbers in roles.items():
                holders[role] += [mortals[number] for number in numbers if number in mortals]
        role = self.chance.choice([role for role, nodes in holders.items() if nodes])
        return f"{self.kill_all([self.chance.choice(holders[role])])}, {role}"

    def kill_two(self) -> str:
        """The second node dies while the cluster still deals with the death of the first."""
        nodes = self.chance.sample(self.stage.nodes[1:], 2)
        self.blame(*nodes)
        for node in nodes:
            node.kill()
            self.hold(0, 2)
        for node in reversed(nodes):
            node.start()
        return named(*nodes)

    def kill_zone(self) -> str:
        zone = self.chance.choice([1, 2])  # the elder is in the first
        return self.kill_all([node for node in self.stage.nodes if self.stage.place(node) % 3 == zone])

    def kill_all(self, nodes: list[Node]) -> str:
        self.blame(*nodes)
        for node in nodes:
            node.kill()
        self.hold(0, 15)
        for node in nodes:
            node.start()
        return named(*nodes)

    def pause(self) -> str:
        node = self.victim(self.any_node())
        node.pause()
        self.hold(1, 25)
        node.resume()
        return named(node)

    def cut(self) -> str:
        node = self.victim(self.any_node())
        self.stage.network.cut(self.stage.place(node))
        self.hold(2, 25)
        self.stage.network.heal(self.stage.place(node))
        return named(node)

    def cut_link(self) -> str:
        nodes = self.chance.sample(self.stage.nodes, 2)
        places = [self.stage.place(node) for node in nodes]
        self.stage.network.cut_one_way(*places)
        self.hold(2, 25)
        self.stage.network.heal_link(*places)
        return f"from node {nodes[0].number} to node {nodes[1].number}"

    def deaf_node(self) -> str:
        node = self.victim(self.any_node())
        self.endure(self.stage.network.losing(towards(map(self.stage.place, self.stage.nodes), [self.stage.place(node)])))
        return named(node)

    def mute_node(self) -> str:
        node = self.victim(self.any_node())
        self.endure(self.stage.network.losing(towards([self.stage.place(node)], map(self.stage.place, self.stage.nodes))))
        return named(node)

    def split(self) -> str:
        """Two nodes reach each other, and none of the other three."""
        one, other, *rest = self.chance.sample(self.stage.nodes, len(self.stage.nodes))
        self.blame(one, other)
        self.endure(self.stage.network.losing(self.links([one, other], rest)))
        return f"{named(one, other)} from the others"

    def rejecting_link(self) -> str:
        one, other = self.chance.sample(self.stage.nodes, 2)
        self.endure(self.stage.network.rejecting(self.links([one], [other])))
        return f"between {named(one, other)}"

    def flapping_link(self) -> str:
        one, other = self.chance.sample(self.stage.nodes, 2)
        broken_s, well_s = self.chance.choice([(3, 2), (1, 1), (0.3, 0.7)])
        self.endure(flapping(lambda: self.stage.network.losing(self.links([one], [other])), broken_s, well_s))
        return f"between {named(one, other)}, {broken_s} s off and {well_s} s on"

    def lossy_node(self) -> str:
        node, percent = self.victim(self.any_node()), self.chance.choice([5, 25])
        self.endure(self.stage.network.losing(self.links([node], self.stage.nodes), percent=percent))
        return f"{named(node)}, {percent} %"

    def large_packets_lost(self) -> str:
        node = self.victim(self.any_node())
        self.endure_with_ballast(self.stage.network.losing(self.links([node], self.stage.nodes), above_bytes=1400))
        return named(node)

    def thin_link(self) -> str:
        node = self.victim(self.any_node())
        self.endure_with_ballast(self.stage.network.thin(self.stage.place(node), 1_000_000))
        return f"{named(node)}, 1 Mbit/s"

    def reaches_only_one(self) -> str:
        node, reached, *others = self.chance.sample(self.stage.nodes, len(self.stage.nodes))
        self.blame(node)
        self.endure(self.stage.network.losing(self.links([node], others)))
        return f"{named(node)} reaches {named(reached)}"

    def delay(self) -> str:
        nodes, round_trip_ms = self.chance.choice([[self.any_node()], self.stage.nodes]), self.chance.choice([20, 70, 200])
        self.blame(*nodes)
        with delayed(self.stage.network, [self.stage.place(node) for node in nodes], round_trip_ms):
            self.hold(20, 40)
        return f"{named(*nodes)}, {round_trip_ms} ms"

    def slow_disk(self) -> str:
        node = self.victim(self.any_node())
        with self.stage.disks[node].slow(node.pid):
            self.hold(10, 30)
        return named(node)

    def full_disk(self) -> str:
        node = self.victim(self.mortal())  # it may start again
        self.endure_with_ballast(self.stage.disks[node].full())
        return named(node)

    def slow_syncs(self) -> str:
        node, seconds = self.victim(self.any_node()), self.chance.choice([0.04, 0.5])
        self.endure(self.stage.syncs[node].slow(seconds))
        return f"{named(node)}, {seconds} s"

    def hanging_disk(self) -> str:
        node = self.victim(self.any_node())
        self.endure(self.stage.syncs[node].hanging())
        return named(node)

    def failing_disk(self) -> str:
        node = self.victim(self.mortal())
        with self.stage.syncs[node].failing():
            time.sleep(self.chance.uniform(2, 15))  # the node may end for it, so nobody looks after it
            node.kill()
        node.start()
        return named(node)

    def lost_disk(self) -> str:
        node = self.victim(self.mortal())
        node.kill()
        self.stage.join(node)
        return named(node)

    def clock_jump(self) -> str:
        """Only this release reads the wall clock where libfaketime can change it."""
        node = self.chance.choice([node for node in self.stage.nodes if node.binary == self.stage.binary])
        ahead_s = self.chance.choice([-600, -5, 5, 600])
        self.stage.set_clock(node, ahead_s)
        self.hold(5, 25)
        self.stage.set_clock(node, 0)
        return f"{named(node)}, {ahead_s:+} s"

    def upgrade(self) -> str:
        """While the level is held, one node changes its release in either direction. Later, all that are behind are upgraded."""
        stage, node = self.stage, self.mortal()
        behind = [other for other in stage.nodes if other.binary != stage.binary]
        goes_back = self.holds_level and (node not in behind or behind == [node])
        nodes = [node] if self.holds_level else behind or [node]
        self.blame(*nodes)
        for node in nodes:
            assert node.stop() == 0, f"node {node.number} did not stop in good order: {node.said()[-400:]}"
            node.binary = stage.previous if goes_back else stage.binary
            node.start()
            stage.whole()
        return f"{named(*nodes)}, to {'the previous' if goes_back else 'this'} release"

    def backup(self) -> str:
        """Saves a snapshot under load, and makes a data folder of it."""
        folder, node = self.stage.folder / "trial", self.stage.elder
        folder.mkdir()
        member = '[[member]]\nid = 1\nclient = "127.0.0.1:1"\npeer = "127.0.0.1:2"\n'
        (folder / "quorate.toml").write_text(f'cluster = "trial"\nnode = 1\ndata = "{folder}/data"\n{member}')
        saved = self.stage.order("snapshot", "save", folder / "saved.db")
        node.quorate("snapshot", "restore", folder / "saved.db", "--config", folder / "quorate.toml")
        shutil.rmtree(folder)
        return saved.splitlines()[0].partition(": ")[2]

    def replace(self) -> str:
        return self.replace_by(["remove"])

    def drain_and_replace(self) -> str:
        return self.replace_by(["drain", "--wait"], ["remove"])

    def replace_by(self, *commands: list[str]) -> str:
        """A new node joins, and then the other node of a zone that has two leaves. So each zone keeps a node."""
        stage = self.stage
        [new] = [node for node in stage.cluster if node not in stage.nodes]
        old = self.chance.choice([node for node in stage.nodes[1:] if stage.place(node) % 3 != stage.place(new) % 3])
        self.blame(old)
        new.binary = old.binary
        stage.join(new)
        stage.nodes = [*stage.nodes, new]
        stage.whole()
        for command in commands:
            stage.order("node", *command, old.number)

        def has_left() -> bool:
            known = stage.get("chains")
            return old.number not in known["system"] and all(row["node"] != old.number for row in known["nodes"])

        until(f"node {old.number} has left", has_left, 180, pause_s=0.5)
        stage.nodes = [node for node in stage.nodes if node is not old]
        old.kill()
        return f"node {old.number} by node {new.number}"


def named(*nodes: Node) -> str:
    return f"node{'s' * (len(nodes) > 1)} {', '.join(str(node.number) for node in nodes)}"
