"""Lambda's Invoke and HTTP tasks on the wire: what is sent, and what the answers become. Named credentials."""

from __future__ import annotations

import base64
import gzip
import itertools
import json
import zlib
from typing import Any
from urllib.parse import parse_qs, quote, unquote

import pytest
from rig import Cluster, RefusedError, b64, until

from .callee import Callee, Handler
from .states import ROLE, StepFunctions, sequence, task

NAMES = itertools.count()
FUNCTION = "arn:aws:lambda:us-east-1:123456789012:function:"
KEY, PASSWORD = "key/of the+shop", "password-of-the-shop"
BASIC = "Basic " + base64.b64encode(f"shop:{PASSWORD}".encode()).decode()


class Server(Callee):
    def __init__(self) -> None:
        super().__init__(Scripted)
        #: The path, the headers and the body of each request.
        self.seen: list[tuple[str, Any, str]] = []
        #: The status, the headers and the body of the next answers. Without one, the answer repeats the request.
        self.answers: list[tuple[int, dict[str, str], bytes]] = []


class Scripted(Handler):
    server: Server

    def answer(self, body: bytes, repetition: int) -> None:
        self.server.seen.append((self.path, self.headers, body.decode()))
        echo = {"path": self.path, "headers": dict(self.headers), "body": body.decode()}
        status, headers, answer = self.server.answers.pop(0) if self.server.answers else (200, {}, json.dumps(echo).encode())
        self.send_response(status)
        for name, value in headers.items():
            self.send_header(name, value)
        self.end_headers()
        self.wfile.write(answer)


def connections(url: str) -> str:
    login = f'origins = ["{url}"]\nusername = "shop"\npassword = "{PASSWORD}"\n'
    oauth = f'{login}token_endpoint = "{url}/token"\ntoken_parameters.scope = "a b"\n'
    keyed = f'origins = ["{url}"]\nroles = ["shop"]\nheaders.X-Api-Key = "{KEY}"\nquery.key = "{KEY}"\nbody.key = "{KEY}"\n'
    tables = {"basic": login, "oauth": oauth, "expired": oauth, "keyed": keyed}
    return "".join(f"[workflows.connections.{name}]\n{table}" for name, table in tables.items())


@pytest.fixture(scope="module")
def running():
    with Server() as server:
        yield server


@pytest.fixture
def server(running):
    running.seen.clear()
    running.answers.clear()
    return running


@pytest.fixture(scope="module")
def cluster(binary, module_folder, running):
    return Cluster(binary, module_folder, 1, settings=running.settings + connections(running.url)).up()


def ended(api: StepFunctions, state: dict[str, Any]) -> dict[str, Any]:
    return api.ended(api.begin(api.create(f"m{next(NAMES)}", sequence(state)), "run"))


def outcome(api: StepFunctions, state: dict[str, Any]) -> Any:
    """The output of an execution, or its error and cause."""
    end = ended(api, state)
    return json.loads(end["output"]) if end["status"] == "SUCCEEDED" else (end["error"], end["cause"])


def invoke(**parameters: Any) -> dict[str, Any]:
    return task("lambda:invoke", Parameters={"FunctionName": f"{FUNCTION}f", **parameters})


def post(url: str, connection: str | None = None, **parameters: Any) -> dict[str, Any]:
    named = {"InvocationConfig": {"ConnectionArn": f"arn:aws:events:us-east-1:123456789012:connection/{connection}/7"}} if connection else {}
    return task("http:invoke", Parameters={"ApiEndpoint": url, "Method": "POST", **named, **parameters})


def test_a_payload_becomes_the_event(api, server):
    events = [({}, "{}"), ({"Payload": None}, "{}"), ({"Payload": "word"}, '"word"'), ({"Payload": '{"a": 1}'}, '{"a": 1}'), ({"Payload": 0}, "0")]
    for parameters, event in events:
        assert outcome(api, invoke(**parameters))["Payload"]["body"] == event
    direct = {"Type": "Task", "Resource": f"{FUNCTION}f:live"}
    assert outcome(api, direct)["path"] == "/2015-03-31/functions/f%3Alive/invocations"


def test_the_options_of_an_invocation_are_sent_and_its_metadata_comes_back(api, server):
    server.answers += [(200, {"X-Amz-Executed-Version": "7", "X-Amz-Log-Result": "bG9n", "x-amzn-RequestId": "r1"}, b"no JSON"), (202, {}, b"")]
    result = outcome(api, invoke(Qualifier="live", ClientContext=b64('{"custom": {"shop": "a"}}'), LogType="Tail"))
    path, headers, _ = server.seen[0]
    assert path.endswith("/f/invocations?Qualifier=live") and "Authorization" not in headers
    context = {"custom": {"shop": "a", "operationId": headers["Idempotency-Key"]}}
    assert (json.loads(base64.b64decode(headers["X-Amz-Client-Context"])), headers["X-Amz-Log-Type"]) == (context, "Tail")
    assert result.pop("SdkHttpMetadata")["HttpHeaders"]["X-Amz-Executed-Version"] == "7"
    assert result == {"ExecutedVersion": "7", "LogResult": "bG9n", "Payload": "no JSON", "SdkResponseMetadata": {"RequestId": "r1"}, "StatusCode": 200}
    result = outcome(api, invoke(InvocationType="Event"))
    assert (result["StatusCode"], result["Payload"], "ExecutedVersion" in result) == (202, "", False)


def test_a_function_that_waits_for_a_token_has_its_answer_in_the_history(api, server):
    state = task("lambda:invoke.waitForTaskToken", Parameters={"FunctionName": "f", "Payload": {"token.$": "$$.Task.Token"}})
    execution = api.begin(api.create("token", sequence(state)), "run")
    token = json.loads(until("the function is called", lambda: server.seen)[0][2])["token"]
    api.call("SendTaskSuccess", taskToken=token, output="7")
    assert api.ended(execution)["output"] == "7"
    submitted = next(event for event in api.history(execution) if event["type"] == "TaskSubmitted")
    assert json.loads(submitted["taskSubmittedEventDetails"]["output"])["SdkHttpMetadata"]["HttpStatusCode"] == 200


def test_the_errors_of_lambda_have_their_names_and_causes(api, server):
    def failure(status: int, headers: dict[str, str], body: bytes) -> tuple[str, str]:
        server.answers.append((status, {"x-amzn-RequestId": "r1", **headers}, body))
        return outcome(api, invoke())

    details = "(Service: AWSLambda; Status Code: 404; Error Code: ResourceNotFoundException; Request ID: r1; Proxy: null)"
    missing = failure(404, {"x-amzn-ErrorType": "ResourceNotFoundException:detail"}, b'{"Message": "Function not found"}')
    assert missing == ("Lambda.ResourceNotFoundException", f"Function not found {details}")
    assert failure(403, {"x-amzn-ErrorType": "AccessDeniedException"}, b"{}")[0] == "Lambda.AWSLambdaException"
    error, cause = failure(503, {}, b"down for repairs")
    assert error == "Lambda.ServiceException" and "down for repairs" in cause
    failed = {"X-Amz-Function-Error": "Unhandled"}
    assert failure(200, failed, b'{"errorType": "Own"}') == ("Own", '{"errorType": "Own"}')
    error, cause = failure(200, failed, b'{"errorMessage": "late"}')
    assert error == "Lambda.Unknown" and cause.endswith('Returned payload: {"errorMessage": "late"}')
    server.answers.append((403, {"x-amzn-ErrorType": "AccessDeniedException", "x-amzn-RequestId": "r1"}, b'{"Message": "No"}'))
    denied = outcome(api, {"Type": "Task", "Resource": f"{FUNCTION}f"})
    assert denied == ("Lambda.AWSLambdaException", "No (Service: Lambda, Status Code: 403, Request ID: r1) (SDK Attempt Count: 1)")


def test_without_a_lambda_endpoint_functions_are_invoked_with_a_signature(binary, folder, server):
    aws = f'[workflows.aws]\nendpoint = "{server.url}"\nregion = "eu-west-1"\naccess_key_id = "name"\nsecret_access_key = "secret"\n'
    api = StepFunctions(Cluster(binary, folder, 1, settings=f'[workflows]\nhttp_allowed = ["{server.url}"]\n{aws}').up())
    sent = outcome(api, invoke(Payload=[1], Qualifier="$LATEST"))["Payload"]
    assert (unquote(sent["path"]), sent["body"]) == (f"/2015-03-31/functions/{FUNCTION}f/invocations?Qualifier=$LATEST", "[1]")
    assert "/eu-west-1/lambda/aws4_request" in server.seen[0][1]["Authorization"]
    assert outcome(api, post(server.url, "unknown"))["StatusCode"] == 200, "a node without connections ignores their ARNs"


def test_queries_forms_and_empty_bodies_are_sent_as_on_aws(api, server):
    form = {"RequestBodyEncoding": "URL_ENCODED", "RequestEncodingOptions": {"ArrayFormat": "BRACKETS"}}
    outcome(api, post(f"{server.url}/a b?own=1#part", QueryParameters={"t": [1, "x y"]}, RequestBody={"a": {"t": [1, 2]}}, Transform=form))
    outcome(api, post(server.url, QueryParameters="q=a b&r=%26"))
    (path, headers, body), (second_path, second_headers, _) = server.seen
    assert (path, unquote(body), headers["Content-Type"]) == ("/a%20b?own=1&t=1&t=x%20y", "a[t][]=1&a[t][]=2", "application/x-www-form-urlencoded")
    assert (second_path, second_headers["Content-Length"], second_headers["Content-Type"]) == ("/?q=a%20b&r=%26", "0", None)


def test_an_answer_has_to_be_text(api, server):
    def answered(status: int, kind: str, body: bytes) -> Any:
        server.answers.append((status, {"Content-Type": kind}, body))
        result = outcome(api, post(server.url))
        return result["ResponseBody"] if isinstance(result, dict) else result[0]

    assert answered(200, "image/png", b"PNG") == answered(200, "text/plain", b"\xff") == "States.Runtime"
    assert answered(204, "application/octet-stream", b"") == ""
    assert answered(200, "text/plain; charset=ISO-8859-1", b"\xe4") == "\N{LATIN SMALL LETTER A WITH DIAERESIS}"
    assert answered(404, "image/png", b"\xff") == "States.Http.StatusCode.404"


def test_an_answer_is_unpacked_and_decoded(api, server):
    def answered(body: bytes, headers: dict[str, str], status: int = 200) -> Any:
        server.answers.append((status, headers, body))
        result = outcome(api, post(server.url, Method="post"))  # the server has no method in lower case
        return result["ResponseBody"] if isinstance(result, dict) else result

    text, packed = '{"price": "5 €"}', {"Content-Encoding": "gzip"}
    for body, headers in (
        (text.encode("utf-8-sig"), {}),
        (text.encode("utf-16"), {}),
        (text.encode("cp1252"), {"Content-Type": 'application/json; charset="Windows-1252"'}),
        (gzip.compress(text.encode()), packed),
        (zlib.compress(text.encode()), {"Content-Encoding": "deflate"}),
    ):
        assert answered(body, headers) == {"price": "5 €"}
    assert answered(gzip.compress(b"later"), packed, 429) == ("States.Http.StatusCode.429", "later")
    assert answered(gzip.compress(b" " * 10_000_000), packed)[0] == "States.DataLimitExceeded"
    assert "gzip is damaged" in answered(gzip.compress(b"cut off")[:-9], packed)[1]
    assert "packed with br" in answered(b"?", {"Content-Encoding": "br"})[1]


def test_an_unknown_parameter_is_refused_only_where_it_is_written_out(api, server):
    with pytest.raises(RefusedError, match=r"InvalidDefinition.*Did you mean 'Payload'"):
        api.create("misspelled", sequence(invoke(Paylod=1)))
    computed = task("lambda:invoke", QueryLanguage="JSONata", Arguments="{% {'FunctionName': 'f', 'Paylod': 1} %}")
    assert outcome(api, computed)["Payload"]["body"] == "{}"


def test_create_warns_of_an_unknown_connection_and_of_an_origin_that_is_not_allowed(cluster, server):
    other = "https://api.example/"  # nothing is started
    computed = post(other, Authentication={"ConnectionArn.$": "$.name"})
    definition = sequence(post(other, "basic"), post(server.url, "basci"), post(other), post(server.url), computed)
    warnings = cluster[0].attempt("workflow", "create", "warned", "-", input=json.dumps(definition)).stderr.splitlines()
    assert len(warnings) == 2, warnings
    assert "/States/S1/Parameters" in warnings[0] and "[workflows.connections.basci]" in warnings[0]
    assert "/States/S2/Parameters" in warnings[1] and "http_allowed" in warnings[1]


def test_a_step_whose_answer_is_no_text_is_not_taken_for_undone(api, server):
    server.answers += [(200, {"Content-Type": "image/png"}, b"PNG")] * 2
    execution = api.begin(api.create("picture", sequence({**post(server.url), "Compensate": {"Resource": f"{FUNCTION}undo"}})), "run")
    until("it parks", lambda: api.call("DescribeExecution", executionArn=execution).get("compensation", {}).get("status") == "PARKED")
    assert len(server.seen) == 2


def test_a_connection_wins_over_the_task_and_its_values_stay_out_of_all_that_is_kept(cluster, api, server):
    state = post(f"{server.url}/?key=own", "keyed", Headers={"x-api-key": "own"}, QueryParameters={"n": 1}, RequestBody={"key": "own", "n": 1})
    echoed = ended(api, state)
    path, headers, body = server.seen[0]
    assert (parse_qs(path[2:]), headers.get_all("X-Api-Key"), json.loads(body)) == ({"n": ["1"], "key": [KEY]}, [KEY], {"key": KEY, "n": 1})
    server.answers.append((401, {}, f"wrong: {BASIC}, {PASSWORD}".encode()))
    refused = ended(api, post(server.url, Authentication={"ConnectionArn": "basic"}))
    assert (server.seen[1][1]["Authorization"], refused["cause"]) == (BASIC, "wrong: Basic (left out), (left out)")
    traced = api.call("TestState", definition=json.dumps({**state, "End": True}), roleArn=ROLE, inspectionLevel="TRACE", revealSecrets=True)
    kept = json.dumps([api.history(echoed["executionArn"]), api.history(refused["executionArn"]), traced]) + cluster[0].log.read_text()
    assert traced["status"] == "SUCCEEDED" and "(left out)" in kept
    assert not [secret for secret in (KEY, quote(KEY, safe=""), PASSWORD, BASIC[6:]) if secret in kept]


def test_a_connection_goes_only_to_its_origins(api, server):
    with Server() as other:
        assert outcome(api, post(other.url, "basic"))[0] == "States.Permissions"
        assert outcome(api, post(server.url, "unknown"))[0] == "Events.ConnectionResource.ResourceNotFound"
        assert outcome(api, post(server.url, "keyed", RequestBody="text"))[0] == "States.Runtime"
        assert not other.seen + server.seen


def test_a_token_is_kept_until_a_server_refuses_it(api, server):
    def grant(token: str) -> tuple[int, dict[str, str], bytes]:
        return 200, {}, json.dumps({"access_token": token, "expires_in": 3600}).encode()

    server.answers += [grant("first-token"), (200, {}, b""), (401, {}, b""), grant("second-token")]
    outcome(api, post(server.url, "oauth"))
    assert outcome(api, post(server.url, "oauth"))["ResponseBody"]["headers"]["authorization"] == "(left out)"
    sent = [(path, headers["Authorization"]) for path, headers, _ in server.seen]
    assert sent == [("/token", BASIC), ("/", "Bearer first-token"), ("/", "Bearer first-token"), ("/token", BASIC), ("/", "Bearer second-token")]
    assert parse_qs(server.seen[0][2]) == {"grant_type": ["client_credentials"], "scope": ["a b"]}

    server.answers.append((400, {}, json.dumps({"error": "invalid_client", "error_description": PASSWORD}).encode()))
    error, cause = outcome(api, post(server.url, "expired"))
    assert error == "Events.ConnectionResource.InvalidConnectionState" and cause.endswith("400 with invalid_client")


def test_only_authors_with_one_of_its_roles_use_a_connection(binary, folder, server):
    cluster = Cluster(binary, folder, 1, settings=connections(server.url)).up()
    for user in ("root", "shop", "other"):
        for words in (f"role add {user}", f"user add {user}:secret", f"user grant-role {user} {user}"):
            cluster.quorate(*words.split())
    for user in ("shop", "other"):
        cluster.quorate("role", "grant", user, "change", "workflow", "*")
    cluster.quorate("auth", "enable")

    def error_of(author: str, connection: str) -> str | None:
        login, path = {"authorization": f"Basic {b64(f'{author}:secret')}"}, f"/v1/workflows/{author}-{connection}"
        cluster[0].do(f"PUT {path}", {"definition": sequence(post(server.url, connection)), "type": "EXPRESS"}, login)
        return cluster[0].do(f"POST {path}/run", {}, login).json().get("error")

    assert error_of("other", "keyed") == error_of("shop", "basic") == "Events.ConnectionResource.AccessDenied" and not server.seen
    assert error_of("shop", "keyed") is error_of("root", "basic") is None
