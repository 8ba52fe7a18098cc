"""Keys and their values, and writes that the cluster refuses once a lock is lost."""

from __future__ import annotations

import base64
import dataclasses
import urllib.parse
from typing import TYPE_CHECKING, Any

from .errors import Lost, error_of, refusal, write_error_of

if TYPE_CHECKING:
    from .client import Client

#: The most keys that a node sends in one answer.
PAGE_KEYS = 1000


@dataclasses.dataclass(frozen=True)
class Entry:
    """A key with its value."""

    key: bytes
    value: bytes
    #: The revision of the last change.
    revision: int
    #: The revision that created the key.
    created: int
    #: How often the key was written since then, the creation included.
    version: int
    #: The id of the lease that the key ends with.
    lease: int | None


@dataclasses.dataclass(frozen=True)
class Listing:
    """All keys with a prefix, in order."""

    entries: list[Entry]
    #: The revision at which all were read; a watch goes on after it. 0 in hashed keyspaces and those of the kind `quorum`, which have none.
    revision: int


def read(client: Client, key: str | bytes) -> Entry | None:
    """The entry of a key, or None if the key does not exist."""
    status, answer = client.request("GET", path_of(key), headers={"accept": "application/json"})
    if status == 404:
        return None
    if status != 200:
        raise error_of(status, answer)
    return entry_of(answer)


def read_all(client: Client, prefix: str | bytes) -> Listing:
    """Reads the keys with a prefix, page by page."""
    page = call(client, "GET", f"/v1/kv?prefix={urllib.parse.quote(prefix)}&limit={PAGE_KEYS}")
    listing = Listing([entry_of(row) for row in page["keys"]], page["revision"])
    while "next" in page:
        page = call(client, "GET", page["next"])
        listing.entries.extend(entry_of(row) for row in page["keys"])
    return listing


def call(client: Client, method: str, path: str, body: str | bytes | None = None) -> Any:
    """The answer to a request that has to succeed."""
    status, answer = client.request(method, path, body)
    if status != 200:
        raise error_of(status, answer) if method == "GET" else write_error_of(status, answer)
    return answer


def entry_of(row: dict[str, Any]) -> Entry:
    """A key as `/v1` writes it."""
    lease = int(row["lease"], 16) if "lease" in row else None
    return Entry(bytes_of(row, "key"), bytes_of(row, "value"), row["revision"], row["created"], row["version"], lease)


def bytes_of(row: dict[str, Any], field: str) -> bytes:
    """`/v1` writes bytes as text if they are UTF-8, and otherwise as base64 in a field of another name."""
    return str(row[field]).encode() if field in row else base64.b64decode(row[f"{field}_base64"])


def as_bytes(text: str | bytes) -> bytes:
    """Text as UTF-8. Anything but text and bytes is a mistake, such as a number that the caller meant to format."""
    if isinstance(text, str):
        return text.encode()
    if isinstance(text, (bytes, bytearray, memoryview)):
        return bytes(text)
    raise TypeError(f"keys and values are str or bytes, not {type(text).__name__}")


def as_base64(text: str | bytes) -> str:
    """Bytes as etcd's JSON API takes them."""
    return base64.b64encode(as_bytes(text)).decode()


class Fenced:
    """Writes under one grant of a lock. They raise `Lost` once that grant is over. The keys must be in the lock's keyspace."""

    def __init__(self, client: Client, token: str) -> None:
        self._client, self._token = client, token

    def put(self, key: str | bytes, value: str | bytes) -> int:
        """Writes a key, and returns the revision of the write."""
        return int(self._write("PUT", key, value)["revision"])

    def delete(self, key: str | bytes) -> bool:
        """Deletes a key, and returns whether it existed."""
        return bool(self._write("DELETE", key, None)["deleted"])

    def _write(self, method: str, key: str | bytes, value: str | bytes | None) -> Any:
        status, answer = self._client.request(method, path_of(key), value, headers={"quorate-fence": self._token.encode()})
        if status == 412:
            raise Lost(refusal(answer, status))
        if status != 200:
            raise write_error_of(status, answer)
        return answer


def path_of(key: str | bytes) -> str:
    """The path of a key."""
    if not key:
        raise ValueError("a key cannot be empty")
    return "/v1/kv/" + urllib.parse.quote(key)
