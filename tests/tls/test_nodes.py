"""TLS between real nodes: with the cluster's own CA and its tickets, and with an operator's certificates."""

import itertools
import json
import re
import secrets
import shutil
import signal
import socket
import threading
import time
from concurrent.futures import ThreadPoolExecutor
from contextlib import ExitStack, contextmanager

import pytest
from rig import HOST, Authority, Cluster, Network, attempt, run, until
from rig.network import towards
from rig.pki import P256, RSA

from .peer_port import ask, certificate, without_certificate

CLUSTER = "secure"
DAYS = "quorate_peer_certificate_expiry_days"
HAS_RUN = {"HasRun": 1}
#: A busy machine must not make the cluster remove a member.
BOUNDS = "[bounds]\nfailover_min_ms = 2000\ngateway_threads = 2\n"


def own_ca():
    return f'[peer_tls]\nsecret = "{secrets.token_hex(32)}"\n'


def found(cluster, settings=""):
    cluster.configure(f"{settings}\n{BOUNDS}")
    cluster.up()
    for node in cluster.founders:
        node.insist("put", "kept", "yes")
    wait_for_members(cluster.founders)


def wait_for_members(nodes):
    for node in nodes:
        node.wait_until(f"node {node.number} is ready", lambda node=node: node.request("GET /readyz").status == 200)
        assert node.insist("get", "kept", "--print-value-only") == "yes"
    until("the chain is whole", lambda: f"{len(nodes)} of {len(nodes)} members" in nodes[0].insist("chain", "show"))


def wait_for_gossip(node, count):
    until(f"gossip reaches {count} nodes", lambda: node.metric('quorate_gossip_members{standing="alive"}') == count)


def reconfigure(node, settings):
    count = node.said().count("were read again")
    node.configure(f"{settings}\n{BOUNDS}")
    node.signal(signal.SIGHUP)
    node.says("were read again", count + 1)


def ca_of(node):
    return json.loads(node.insist("node", "ca", "show", "--output", "json"))


def join(node, at, ticket, *flags):
    """Joins with nothing but the ticket and `flags`. Returns the refusal, or None."""
    place = ["--data", node.data, "--client", node.address, "--peer", node.peer]
    done = attempt(node.binary, "node", "join", at.peer, "--ticket", ticket, *place, *flags)
    return done.stderr if done.returncode else None


def refused_start(node, *flags):
    node.start(*flags)
    assert node.exit_status() != 0
    return node.said()


def lose_folder(node):
    node.kill()
    shutil.rmtree(node.data)


@contextmanager
def writing(nodes, keys):
    """Meanwhile writes each key through each node, again and again. No write is repeated, and none may fail."""
    stop = threading.Event()

    def write():
        rounds = 0
        while not rounds or not stop.wait(0.02):
            rounds += 1
            for node in nodes:
                for key in keys:
                    node.do(f"PUT /v1/kv/{key}", str(rounds), timeout=15)
        return rounds

    with ThreadPoolExecutor(1) as pool:
        written = pool.submit(write)
        try:
            yield
        finally:
            stop.set()
    for key in keys:
        assert nodes[0].insist("get", key, "--print-value-only") == str(written.result())


class TestUnderLoad:
    KEYS = ("key", "far/key")

    @pytest.fixture
    def settings(self):
        return own_ca() + 'cert_lifetime_ms = "15s"\n'

    @pytest.fixture
    def cluster(self, binary, folder):
        """It has no TLS yet."""
        cluster = Cluster(binary, folder, name=CLUSTER)
        found(cluster)
        # The other nodes forward these keys.
        cluster[0].insist("keyspace", "create", "far", "--prefix", "far/", "--replication", "local", "--on", 1)
        for node in cluster.nodes * 6:  # each gateway thread opens its connection
            node.insist("put", "far/key", 0)
        return cluster

    def switch_to_tls(self, cluster, settings):
        for mode in ("allow", "prefer", "require"):
            assert "with its certificate" in ask(cluster[0], {"SecretOf": "any"}, 2, None), "a plain connection never gets a secret"
            assert "true" in ask(cluster[0], HAS_RUN, 2, None)
            for node in cluster:
                replaced_links = node.said().count("settings have changed")
                reconfigure(node, f'{settings}mode = "{mode}"')
                node.says("settings have changed", replaced_links + 4)

    def test_a_plain_cluster_switches_to_tls_and_no_write_fails(self, cluster, settings):
        one, two, _ = cluster
        assert "do not require TLS" in one.attempt("node", "ticket").stderr
        with writing(cluster, self.KEYS):
            self.switch_to_tls(cluster, settings)
        assert "require TLS" in ask(one, HAS_RUN, 2, None)
        assert one.metric("quorate_peer_tls_required") == 1
        assert one.metric("quorate_gossip_key_is_public") == 0
        assert f"https://{two.peer}" in one.do("POST /v3/cluster/member/list", {}).text

    def test_the_ca_changes_and_certificates_are_renewed_and_no_write_fails(self, cluster, settings):
        one, two, _ = cluster
        self.switch_to_tls(cluster, settings)
        old = ca_of(one)["authorities"]
        with writing(cluster, self.KEYS):
            two.insist("node", "ca", "rotate")
        new = ca_of(one)["authorities"]
        assert len(new) == 1 and new != old

        with writing(cluster, self.KEYS):
            before = [certificate(node) for node in cluster]
            until("all certificates are renewed", lambda: all(certificate(node) not in before for node in cluster))
            for node in cluster:
                node.insist("put", "far/large", "x" * 100_000)
        assert 0 < one.metric(DAYS) <= 15 / 86400
        wait_for_gossip(one, 3)

    def test_all_nodes_restart_with_the_new_ca_although_their_configuration_has_the_first_secret(self, cluster, settings):
        one, two, _ = cluster
        self.switch_to_tls(cluster, settings)
        two.insist("node", "ca", "rotate")
        new = ca_of(one)["authorities"]
        cluster.kill()
        cluster.up()
        wait_for_members(cluster)
        assert ca_of(one)["authorities"] == new
        one.says("is not that of the cluster's CA")


@pytest.mark.long
def test_a_change_of_the_ca_fails_no_write_among_hundreds_of_links(binary, folder):
    cluster, keys = Cluster(binary, folder, 5, name=CLUSTER), [f"k{number}/a" for number in range(16)]
    found(cluster, own_ca())
    for key in keys:
        cluster[0].insist("keyspace", "create", key[:-2], "--prefix", key[:-1])
        cluster[0].insist("put", key, 0)
    with writing(cluster, keys):
        cluster[1].quorate("node", "ca", "rotate")


@pytest.mark.root
def test_a_request_is_forwarded_on_the_old_connection_while_the_one_with_new_settings_is_dialed(binary, folder):
    settings, modes = own_ca(), itertools.cycle(["prefer", "require"])
    with Network() as network:
        one, two, _ = cluster = Cluster(binary, folder, name=CLUSTER, network=network)
        found(cluster, settings)
        one.insist("keyspace", "create", "far", "--prefix", "far/", "--replication", "local", "--on", 1)

        def is_answered_without_a_new_connection():
            for _ in range(6):  # each gateway thread opens its connection
                two.insist("put", "far/key", 0)
            with network.filtering(towards([1], [0]), "tcp flags == syn drop"):
                reconfigure(two, f'{settings}mode = "{next(modes)}"')
                return two.request("GET /v1/kv/far/key", timeout=2).status == 200

        until("a request comes before the dial is given up", is_answered_without_a_new_connection, 30)


class TestTickets:
    @pytest.fixture
    def cluster(self, binary, folder):
        """Only the first node runs."""
        cluster = Cluster(binary, folder, founders=1, name=CLUSTER)
        cluster[0].flags = ["--peer-auto-tls"]
        found(cluster)
        return cluster

    @pytest.fixture
    def used_ticket(self, cluster):
        """The second node has joined with it, and runs."""
        one, two, _ = cluster
        ticket = one.insist("node", "ticket")
        assert join(two, one, ticket) is None
        two.start()
        assert two.insist("get", "kept", "--print-value-only") == "yes"
        return ticket

    def test_a_ticket_that_is_used_too_late_is_refused(self, cluster):
        one, two, _ = cluster
        late = json.loads(one.insist("node", "ticket", "--ttl", "100ms", "--output", "json"))
        until("the ticket expires", lambda: time.time() * 1000 > late["expires_ms"])
        assert "the ticket has expired: get a new one" in join(two, one, late["ticket"])
        assert "one hour at most" in one.attempt("node", "ticket", "--ttl", "61m").stderr

    def test_a_ticket_that_is_cut_off_invented_or_of_another_cluster_is_refused(self, cluster):
        one, two, _ = cluster
        ticket = one.insist("node", "ticket")
        _, secret, authority = ticket.split("-")
        assert "no whole ticket" in join(two, one, ticket[:-1])
        assert "does not know the ticket" in join(two, one, ticket.replace(secret, "1" * 64))
        assert "the ticket was not sent" in join(two, one, ticket.replace(authority, "1" * 64))
        assert "none.crt" in join(two, one, ticket, "--cert-file", "none.crt", "--key-file", "none.key")
        assert join(two, one, ticket) is None, "these mistakes do not use it up"

    def test_a_ticket_admits_one_node_and_the_audit_log_has_each_use(self, cluster, used_ticket):
        one, two, three = cluster
        assert "has admitted a node already" in join(three, one, used_ticket)
        assert "taken for lost" not in two.said()
        wait_for_gossip(one, 2)
        until("the admission is recorded", lambda: "admit node 2 with a ticket" in (one.data / "audit.log").read_text())
        until("the refusal is recorded", lambda: "has admitted a node already" in (one.data / "audit.access.log").read_text())

    def test_secrets_are_not_in_the_replicated_state_and_not_told_without_a_certificate(self, cluster, used_ticket):
        one, two, _ = cluster
        _, secret, authority = used_ticket.split("-")
        ca_file = two.data / "node-ca.toml"
        assert ca_file.stat().st_mode & 0o077 == 0
        ca_secret = re.findall("[0-9a-f]{64}", ca_file.read_text())[0]
        logged = (one.data / "keyspaces.state").read_bytes() + one.log.read_bytes()
        assert not any(form in logged for text in (secret, ca_secret) for form in (text.encode(), bytes.fromhex(text)))
        assert "only a node of the cluster" in ask(one, {"SecretOf": authority}, None, without_certificate())
        assert "must show a certificate" in ask(one, {"SecretOf": authority}, 2, without_certificate())

    def test_a_removed_node_is_not_served_and_the_ca_that_it_knows_is_replaced(self, cluster, used_ticket):
        one, two, three = cluster
        authority = used_ticket.split("-")[2]
        wait_for_gossip(one, 2)
        one.insist("node", "remove", 2)
        until("the CA is replaced", lambda: authority not in (ca := ca_of(one))["authorities"] and not ca["waits_for"])
        two.says("link refused")
        until("the removed node is not served", lambda: two.request("PUT /v1/kv/key", "removed", timeout=15).status != 200)
        assert join(three, one, one.insist("node", "ticket")) is None
        three.start()
        assert three.insist("get", "kept", "--print-value-only") == "yes"

    def test_a_node_that_lost_its_folder_and_the_ca_does_not_take_a_failed_handshake_for_permission_to_found(self, cluster, used_ticket):
        one, two, _ = cluster
        lose_folder(one)
        one.configure(own_ca() + BOUNDS, [one, two])
        assert "this node founds nothing" in refused_start(one, "--found")


class TestOwnCertificates:
    @pytest.fixture
    def ca(self, folder):
        ca = Authority(folder / "ca", "etcd-ca", RSA)
        for name in ("peer1", "peer2", "peer3", "peer4", "revoked"):
            ca.issue(name, "member")
            ca.key_kind = P256  # RSA keys, which kubeadm makes, are slow to generate: the CA and one node have them
        ca.issue("expired", "member", days=(-9, -1))
        ca.issue("named", "member", hosts=f"IP:{HOST},URI:quorate://{CLUSTER}/node/2")
        return ca

    @pytest.fixture
    def cluster(self, binary, folder, ca):
        """Three nodes run with kubeadm's flags, and a fourth one has its certificate."""
        cluster = Cluster(binary, folder, 4, founders=3, name=CLUSTER)
        common = ["--peer-client-cert-auth=true", f"--peer-crl-file={ca.revoke('revoked')}", "--peer-cert-allowed-cn=member,spare"]
        for node in cluster:
            node.flags = [*ca.server_flags(f"peer{node.number}", "--peer-"), *common]
        found(cluster)
        return cluster

    def test_a_cluster_reports_that_gossip_has_no_key(self, cluster):
        one = cluster[0]
        one.says("anybody can read and forge gossip")
        assert one.metric("quorate_gossip_key_is_public") == 1
        assert 89 < one.metric(DAYS) < 91

    def test_bad_certificates_are_refused_with_advice(self, cluster, folder, ca):
        one, foreign = cluster[0], Authority(folder / "foreign", "other-ca")
        ca.issue("early", "member", days=(1, 9))
        ca.issue("client", "member", hosts="", usages="clientAuth")
        ca.issue("intruder")
        foreign.issue("peer", "member")
        assert "true" in ask(one, HAS_RUN, 2, ca.client_context("named"))
        for issuer, name, advice in [
            (ca, "expired", "expired on"),
            (ca, "early", "is not valid before"),
            (ca, "revoked", "was revoked"),
            (foreign, "peer", "from a CA that is not trusted"),
            (ca, "client", f"give it one with the subjectAltName {HOST}"),
            (ca, "named", f"give it one with the subjectAltName quorate://{CLUSTER}/node/3"),
            (ca, "intruder", "a name in `cert_allowed_cn`"),
        ]:
            context = without_certificate()
            context.load_cert_chain(issuer.cert(name), issuer.key(name))
            assert "true" not in ask(one, HAS_RUN, 3, context), name
            one.says(advice)

    def test_handshakes_that_never_finish_fail_no_write_and_the_port_goes_on_answering(self, cluster):
        with ExitStack() as stalled, writing(cluster.founders, ["key"]):
            for _ in range(500):
                stalled.enter_context(socket.create_connection((HOST, cluster[0].port + 1))).sendall(b"\x16\x03\x01")
            assert "require TLS" in ask(cluster[0], HAS_RUN, 2, None)

    def test_a_node_with_the_certificate_of_another_node_or_with_none_gets_no_link_and_is_told_why(self, cluster, ca):
        three = cluster[2]
        three.kill()
        proper, three.flags = three.flags, []
        assert "expired on" in refused_start(three, *ca.server_flags("expired", "--peer-"))
        assert "name all of" in refused_start(three, f"--peer-cert-file={ca.cert('peer3')}")
        for flags, advice in [(ca.server_flags("named", "--peer-"), "does not trust this node: node 3 shows a certificate"), ([], "require TLS")]:
            three.start(*flags)
            three.says(advice)
            assert three.metric("quorate_net_sent_bytes_total") == 0
            assert three.metric("quorate_net_received_bytes_total") == 0
            three.kill()
        three.start(*proper)
        wait_for_members(cluster.founders)

    def test_a_half_written_certificate_is_ignored_a_whole_one_is_loaded_and_no_write_fails(self, cluster, ca):
        two = cluster[1]
        with writing(cluster.founders, ["key"]):
            ca.cert("peer2").write_text(ca.cert("peer2").read_text()[:300])
            two.says("the certificates for other nodes stay as they are")
            ca.issue("peer2", "member", days=(-1, 30))
            until("the new certificate is used", lambda: two.metric(DAYS) < 31)

        def of_two():
            return [event for event in cluster[0].events("certificate") if event["by"] == 2]

        until("another node tells of both", lambda: [event["kind"] for event in of_two()][-2:] == ["certificate.refused", "certificate.changed"])
        assert any("peer2" in event.get("reason", "") for event in of_two())

    def test_a_node_joins_with_its_certificate_and_gets_the_gossip_keys_and_a_revocation_ends_its_connections(self, cluster, ca):
        one, two, _, four = cluster
        gossip_key = secrets.token_hex(32)
        for node in cluster.founders:
            reconfigure(node, f'gossip_keys = ["{gossip_key}"]')
        ticket = one.insist("node", "ticket")
        assert "name --peer-cert-file" in join(four, two, ticket)
        assert join(four, two, ticket, *four.flags) is None
        assert gossip_key in four.config.read_text()
        four.flags = []
        four.start()
        four.insist("get", "kept")

        ca.revoke("peer4")
        until("the revoked node is not served", lambda: four.request("GET /v1/kv/kept", timeout=15).status != 200)
        four.says("our certificate was revoked")


class TestWithUsers:
    @pytest.fixture
    def cluster(self, binary, folder, ca):
        """TLS for clients too, whose certificates name their users."""
        cluster = Cluster(binary, folder, name=CLUSTER, flags=["--client-cert-auth"])
        ca.issue("root")
        cluster.use_tls(ca, client="root")
        found(cluster, own_ca())
        ca_of(cluster[0])  # waits for the feature level, which users need too
        for words in ("user add root --no-password", "user add client --no-password", "auth enable"):
            cluster[0].etcdctl(*words.split())
        return cluster

    def test_only_root_gets_a_ticket(self, cluster, ca):
        cluster[0].certificates = ca.client_flags("client")
        assert "permission denied" in cluster[0].attempt("node", "ticket").stderr

    def test_a_damaged_store_is_repaired(self, cluster):
        one, _, three = cluster
        three.kill()
        (three.data / "store/keyspaces/0/current").write_text("nonsense")
        one.insist("put", "key", "without node 3")
        three.start()
        three.says("other nodes have what this one had")
        wait_for_members(cluster)

    def test_a_node_that_lost_its_folder_comes_back_with_the_secret_in_its_configuration(self, cluster):
        three = cluster[2]
        lose_folder(three)
        assert "has run before" in refused_start(three, "--found")
        three.start()
        wait_for_members(cluster)

    def test_after_a_change_of_the_ca_it_comes_back_with_a_ticket_alone_and_learns_that_it_is_not_new(self, cluster):
        one, _, three = cluster
        one.insist("node", "ca", "rotate")
        lose_folder(three)
        assert join(three, one, one.insist("node", "ticket")) is None
        assert not (three.data / "new").exists()
        (three.data / "new").touch()  # as in a folder that was made before the node first ran
        three.start()
        three.says("this folder was made before the node ran from another one")
        wait_for_members(cluster)


class TestAlone:
    @pytest.fixture
    def node(self, binary, folder):
        cluster = Cluster(binary, folder, 1, name=CLUSTER)
        found(cluster, own_ca())
        return cluster[0]

    def test_a_change_of_the_ca_survives_a_crash_of_the_node_that_proposed_it(self, node):
        first = ca_of(node)["authorities"][0]
        node.do("POST /v1/ca/rotate")
        until("the change begins", lambda: ca_of(node)["stage"] != "due")
        node.restart()
        until("the change ends", lambda: first not in ca_of(node)["authorities"])

    def test_a_recovered_cluster_does_not_return_to_the_first_ca_even_after_a_start_with_the_old_configuration(self, binary, node):
        first = ca_of(node)["authorities"][0]
        node.insist("node", "ca", "rotate")
        node.kill()
        run(binary, "recover", "--config", node.config, "--new-cluster", "next")
        with_the_old = attempt(binary, "serve", "--config", node.given_config)
        assert with_the_old.returncode != 0 and "the folder's own configuration" in with_the_old.stderr
        node.start()
        assert first not in ca_of(node)["authorities"]
