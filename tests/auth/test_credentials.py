"""Each way to prove who one is, on one node: passwords, tokens, signatures (made by botocore), JWTs (against PyJWT) and certificates."""

import collections
import time
from concurrent.futures import ThreadPoolExecutor

import jwt
import pytest
from botocore.auth import SigV4Auth
from botocore.awsrequest import AWSRequest
from botocore.credentials import Credentials
from rig import b64, run, until

from .users import DENIED, INVALID, LOGIN, OK, Users, password

AUTHENTICATE = "POST /v3/auth/authenticate"
WRONG_PASSWORDS = 2_000
FAILED, THROTTLED = "authentication failed", "too many logins"
#: The hash of the password `moved`.
HASH = "$2b$04$qUng2U4bDSM4wN7T5bxAyONTEVfbxztRhY2Zsdq0qhafExWpQ0CCK"
CURVE = "EC -pkeyopt ec_paramgen_curve:P-"
#: For each method of signing a JWT, openssl's words for its key.
KEY_KINDS = {"HS512": None, "RS256": "RSA", "PS384": "RSA", "ES256": CURVE + "256", "ES384": CURVE + "384", "EdDSA": "ED25519"}


@pytest.fixture
def users(node):
    users = Users(node.cluster)
    users.add("root", "app")
    users.permit("app", "app/", "app0")
    users.enable()
    return users


def with_token(users, token):
    return users.ask("PUT /v1/kv/app/a", "1", "anybody", headers={"authorization": token})


def log_in(users, name, given, **options):
    return users.ask(AUTHENTICATE, {"name": name, "password": given}, **options)


def test_any_token_serves_while_authentication_is_off(node):
    users = Users(node.cluster)
    users.add("root", "app")
    assert with_token(users, "anything") == OK


def test_a_changed_token_is_invalid(users):
    name, expiry, mac = users.tokens["app"].split(".")
    root = users.tokens["root"].split(".")[0]
    for token in ("", "..", f"{name}.{expiry}0.{mac}", f"{root}.{expiry}.{mac}", f"{name}.{expiry}."):
        assert INVALID in with_token(users, token), token


def test_a_request_can_bring_its_password(users):
    assert with_token(users, "Basic " + b64(f"app:{password('app')}")) == OK
    assert FAILED in with_token(users, "Basic " + b64("app:wrong"))


def test_the_token_of_an_earlier_user_of_that_name_is_invalid(users):
    users.auth("user/delete", name="app")
    users.add("app")
    assert INVALID in with_token(users, users.tokens["app"])


def test_a_hash_replaces_a_password(users):
    users.auth("user/changepw", name="app", hashedPassword=b64(HASH))
    assert log_in(users, "app", "moved") == OK
    assert FAILED in log_in(users, "app", password("app"))
    assert FAILED in log_in(users, "app", "")


def test_a_hash_that_would_take_days_is_refused(users):
    assert "cost from 4 to 15" in users.ask("POST /v3/auth/user/changepw", {"name": "app", "hashedPassword": HASH.replace("$04$", "$31$")})


def test_many_first_logins_at_once_succeed(users):
    users.add("late")
    with ThreadPoolExecutor(64) as pool:
        assert set(pool.map(lambda _: log_in(users, "late", password("late")), range(64))) == {OK}


def test_wrong_passwords_throttle_only_their_address(users):
    def guess(number):
        answer = log_in(users, ("root", "app", "unknown")[number % 3], str(number), source="127.0.0.2")
        return next((text for text in (FAILED, THROTTLED) if text in answer), answer)

    with ThreadPoolExecutor(64) as pool:
        began, served = time.monotonic(), []
        guesses = [pool.submit(guess, number) for number in range(WRONG_PASSWORDS)]
        users.add("later")
        users.log_in("later")
        while not served or not guesses[-1].done():
            users.log_in("app")
            served.append(with_token(users, users.tokens["app"]))
    answers = collections.Counter(guess.result() for guess in guesses)
    seconds = time.monotonic() - began
    assert set(answers) == {FAILED, THROTTLED}
    assert answers[FAILED] <= 3 * (6 + seconds), "a name gets five tries, and one more each second"
    assert set(served) == {OK}, "the same user is served at another address"
    until("the address is forgiven", lambda: log_in(users, "app", password("app"), source="127.0.0.2") == OK)


def test_a_signature_covers_the_request_its_time_and_its_key(users, node):
    key = users.do("POST /v1/users/app/access-keys")

    def signed(path, secret=key["secret"], age_s=0):
        class Signer(SigV4Auth):
            def _modify_request_before_signing(self, request):
                request.context["timestamp"] = time.strftime("%Y%m%dT%H%M%SZ", time.gmtime(time.time() - age_s))
                super()._modify_request_before_signing(request)

        request = AWSRequest("PUT", node.url + path, data=b"1")
        Signer(Credentials(key["id"], secret), "quorate", "any").add_auth(request)
        return dict(request.headers)

    def put(path, body, headers):
        return users.ask(f"PUT {path}", body, "anybody", headers=headers)

    path, wrong = "/v1/kv/app/a%20b", "invalid signature"
    assert put(path, "1", signed(path)) == OK
    assert DENIED in put("/v1/kv/x", "1", signed("/v1/kv/x"))
    assert wrong in put(path, "2", signed(path))
    assert wrong in put(path + "?lease=1", "1", signed(path))
    assert wrong in put(path, "1", signed(path, secret="x"))
    assert wrong in put(path, "1", signed(path, age_s=3600))
    users.do(f"DELETE /v1/users/app/access-keys?id={key['id']}")
    assert wrong in put(path, "1", signed(path))


def sign_tokens(users, node, folder, method):
    """Restarts the node with a new key for JWTs, and logs in. Returns the files of the private key and of the public one."""
    private, public = folder / "jwt.key", folder / "jwt.pub"
    if kind := KEY_KINDS[method]:
        run("openssl", "genpkey", "-algorithm", *kind.split(), "-out", private)
        run("openssl", "pkey", "-in", private, "-pubout", "-out", public)
    else:
        for file in (private, public):
            file.write_text(64 * "k")
    node.restart("--auth-token", f"jwt,sign-method={method},priv-key={private}")
    users.log_in("app")
    return private, public


@pytest.mark.parametrize("method", KEY_KINDS)
def test_pyjwt_and_the_node_accept_each_others_tokens(users, node, folder, method):
    private, public = sign_tokens(users, node, folder, method)
    claims = jwt.decode(users.tokens["app"], public.read_text(), [method])
    for change, verdict in (({}, OK), ({"exp": 1}, INVALID), ({"username": "x"}, INVALID), ({"revision": 1}, "auth store is old")):
        assert verdict in with_token(users, jwt.encode({**claims, **change}, private.read_text(), method)), change
    assert INVALID in with_token(users, jwt.encode(claims, None, "none"))


def test_a_public_key_verifies_and_does_not_sign(users, node, folder):
    _, public = sign_tokens(users, node, folder, "EdDSA")
    node.restart("--auth-token", f"jwt,sign-method=EdDSA,pub-key={public}")
    assert with_token(users, users.tokens["app"]) == OK
    assert "only verifies" in log_in(users, "app", password("app"))


def test_a_public_member_list_opens_nothing_else(users, node):
    node.restart("--public-member-list")
    assert users.ask("POST /v3/cluster/member/list", {}, "anybody") == OK
    assert LOGIN in users.ask("POST /v3/maintenance/status", {}, "anybody")


def test_a_certificate_names_its_user_unless_there_is_a_token(users, node, ca):
    ca.issue("server", "root")  # a node that took its own certificate for the client's would allow everything
    for name in ("app", "stranger"):
        ca.issue(name)
    ca.sign_with("ca", "nameless", "CA:FALSE", "-subj", "/O=none")
    node.use_tls(ca, client="app")
    node.restart("--client-cert-auth")
    for name, key, verdict in (("app", "app/a", OK), ("app", "x", DENIED), ("stranger", "app/a", DENIED), ("nameless", "app/a", LOGIN)):
        node.context = ca.client_context(name)
        assert verdict in users.ask(f"PUT /v1/kv/{key}", "", "anybody"), name
        assert verdict in users.ask("POST /v3/kv/put", {"key": b64(key)}, "anybody"), name
    node.context = ca.client_context("app")
    assert users.ask("PUT /v1/kv/x", "", "root") == OK
