"""Any RPC through gRPC, the JSON gateway or a WebSocket. Each API yields the answers as JSON, and an error as `{"error": ...}`."""

from __future__ import annotations

import functools
import json
import re
import subprocess
from collections.abc import Generator
from contextlib import closing
from typing import Any

import grpc
import websocket
from google.protobuf import descriptor_pb2, descriptor_pool, json_format, message_factory
from rig import PATIENCE_S, ROOT

from .users import OK, Users

Answers = Generator[dict[str, Any], None, None]

# The table from which the server routes: for each RPC its service, its method and its JSON paths.
TABLE = (ROOT / "crates/core/etcd-messages/src/rpc.rs").read_text().split("\ntable! {")[1].split("\n}")[0]
RPCS = {name: (service, method, json.loads(paths)) for name, service, method, paths in re.findall(r'(\w+):.*?"(.+?)" "(\w+)" (\[.*\]);', TABLE)}
assert len(RPCS) == TABLE.count("];"), "a row of the table was not understood"

PROTOS = ROOT / "crates/core/etcd-messages/proto"


@functools.cache
def descriptors() -> descriptor_pool.DescriptorPool:
    pool = descriptor_pool.DescriptorPool()
    files = subprocess.check_output(["protoc", f"-I{PROTOS}", "--include_imports", "-o/dev/stdout", *PROTOS.glob("*.proto")])
    for file in descriptor_pb2.FileDescriptorSet.FromString(files).file:
        pool.AddSerializedFile(file.SerializeToString())
    return pool


def over_grpc(users: Users, user: str, rpc: str, *messages: dict[str, Any]) -> Answers:
    service, name, _ = RPCS[rpc]
    method = descriptors().FindServiceByName(service).methods_by_name[name]
    request, answer = map(message_factory.GetMessageClass, (method.input_type, method.output_type))
    metadata = [("token", users.tokens[user])] if user in users.tokens else []
    with grpc.insecure_channel(users.cluster[0].address, [("grpc.enable_http_proxy", 0)]) as channel:
        call = channel.stream_stream(f"/{service}/{name}", request.SerializeToString, answer.FromString)
        try:
            for each in call(iter([json_format.ParseDict(it, request()) for it in messages]), PATIENCE_S, metadata):
                yield json_format.MessageToDict(each, preserving_proto_field_name=True)
        except grpc.RpcError as error:
            yield {"error": error.details()}


def over_json(users: Users, user: str, rpc: str, *messages: dict[str, Any]) -> Answers:
    with users.open(f"POST /v3/{RPCS[rpc][2][0]}", "".join(map(json.dumps, messages)), user) as response:
        for answer in map(json.loads, response):
            yield answer.get("result", answer)


def over_websocket(users: Users, user: str, rpc: str, *messages: dict[str, Any]) -> Answers:
    protocols = ["Bearer", users.tokens[user]] if user in users.tokens else None
    address = f"ws://{users.cluster[0].address}/v3/{RPCS[rpc][2][0]}"
    with closing(websocket.create_connection(address, PATIENCE_S, subprotocols=protocols, http_no_proxy=["*"])) as socket:
        for message in messages:
            socket.send(json.dumps(message))
        for answer in map(json.loads, iter(socket.recv, "")):
            yield answer.get("result", answer)


APIS = [over_grpc, over_json, over_websocket]


def outcome(answer: dict[str, Any]) -> str:
    return str(answer.get("error") or answer.get("cancel_reason") or OK)
