"""The data of workflows and steps: JSON as `quorate.payload` writes it, read back as the types that a function declares.

| declared | is read from |
| --- | --- |
| a dataclass, a `TypedDict`, a model of Pydantic | an object; members that a dataclass lacks are left out |
| `Decimal` | a number, with all its digits |
| `list`, `tuple`, `dict`, unions, `Literal`, `NewType` | what they hold |
| `UUID`, `date`, `datetime`, `time`, an `Enum` | what `quorate.payload` makes of them |
| nothing, or `Any` | plain JSON |
"""

from __future__ import annotations

import base64
import collections.abc
import dataclasses
import datetime
import enum
import functools
import json
import types
import typing
import uuid
from decimal import Decimal
from typing import Any, Protocol

from .. import payload

#: The only member of a payload that a codec has made.
ENCODED = "quorate/encoded"
LISTS = (list, collections.abc.Sequence)
MAPPINGS = (dict, collections.abc.Mapping)
UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))


class Codec(Protocol):
    """Encrypts or compresses the data of workflows, so that the cluster never has them as they are."""

    def encode(self, data: bytes, /) -> bytes:
        """It may give other bytes each time."""

    def decode(self, data: bytes, /) -> bytes:
        """The reverse."""


@dataclasses.dataclass(frozen=True)
class Payloads:
    """Writes and reads the data of one program."""

    codec: Codec | None = None

    def write(self, value: Any) -> str:
        """JSON."""
        text = payload.dumps(value)
        if self.codec is None:
            return text
        return json.dumps({ENCODED: base64.b64encode(self.codec.encode(text.encode())).decode()})

    def read(self, text: str, hint: Any = Any) -> Any:
        """Raises `TypeError` or `ValueError` if the JSON does not fit the type."""
        return self.convert(parse(text), hint)

    def convert(self, parsed: Any, hint: Any = Any) -> Any:
        """The same for JSON that `parse` has read. Data that no codec has made count as they are, since people send them by hand."""
        if isinstance(parsed, dict) and list(parsed) == [ENCODED]:
            if self.codec is None:
                raise ValueError("the data are encoded, and this program has no codec")
            parsed = parse(self.codec.decode(base64.b64decode(parsed[ENCODED])).decode())
        return typed(parsed, hint)


PLAIN = Payloads()


def parse(text: str) -> Any:
    """JSON with a `Decimal` for each fraction."""
    return json.loads(text, parse_float=Decimal)


def typed(value: Any, hint: Any) -> Any:
    """Makes parsed JSON a value of this type."""
    origin, arguments = typing.get_origin(hint) or hint, typing.get_args(hint)
    if hint is Any or hint is object or isinstance(hint, typing.TypeVar):
        return _untyped(value)
    if hint is None or hint is type(None):
        return _checked(value, type(None), hint)
    if hasattr(hint, "__supertype__"):
        return typed(value, hint.__supertype__)
    if origin in UNIONS:
        return _one_of(value, arguments, hint)
    if origin is typing.Literal:
        if value not in arguments:
            raise ValueError(f"{_excerpt(value)} is none of {arguments}")
        return value
    if origin in LISTS:
        return [typed(item, arguments[0] if arguments else Any) for item in _checked(value, list, hint)]
    if origin is tuple:
        items = _checked(value, list, hint)
        hints = arguments if arguments and arguments[-1] is not Ellipsis else [arguments[0] if arguments else Any] * len(items)
        if len(hints) != len(items):
            raise ValueError(f"{_excerpt(value)} is no {hint}")
        return tuple(map(typed, items, hints))
    if origin in MAPPINGS:
        key_hint, item_hint = arguments or (str, Any)
        return {_key(key, key_hint): typed(item, item_hint) for key, item in _checked(value, dict, hint).items()}
    if not isinstance(origin, type):
        raise TypeError(f"JSON cannot be read as {hint}")
    return _instance(value, origin)


def _instance(value: Any, kind: type[Any]) -> Any:
    if hasattr(kind, "model_validate"):
        return kind.model_validate(value)
    if dataclasses.is_dataclass(kind):
        members, hints = _checked(value, dict, kind), _hints(kind)
        names = [field.name for field in dataclasses.fields(kind) if field.init and field.name in members]
        return kind(**{name: typed(members[name], hints[name]) for name in names})
    if issubclass(kind, dict):
        return {name: typed(item, _hints(kind).get(name, Any)) for name, item in _checked(value, dict, kind).items()}
    if issubclass(kind, tuple):
        return kind(*map(typed, _checked(value, list, kind), _hints(kind).values()))
    if issubclass(kind, enum.Enum):
        return kind(_untyped(value))
    if kind in (datetime.datetime, datetime.date, datetime.time):
        return kind.fromisoformat(_checked(value, str, kind).replace("Z", "+00:00"))
    if kind is uuid.UUID:
        return uuid.UUID(_checked(value, str, kind))
    if kind in (Decimal, float) and type(value) in (int, Decimal):
        return kind(value)
    if kind is Decimal and isinstance(value, str):
        try:
            return Decimal(value)
        except ArithmeticError:
            raise ValueError(f"{_excerpt(value)} is no number") from None
    return _checked(value, kind, kind)


def _one_of(value: Any, hints: tuple[Any, ...], union: Any) -> Any:
    """A type that JSON has goes first, so that 1 stays an int in `float | int`."""
    for hint in sorted(hints, key=lambda hint: hint is not type(value)):
        try:
            return typed(value, hint)
        except (TypeError, ValueError):
            continue
    raise TypeError(f"{_excerpt(value)} is no {union}")


def _key(key: str, hint: Any) -> Any:
    try:
        return typed(key, hint)
    except (TypeError, ValueError):
        return typed(parse(key), hint)


def _untyped(value: Any) -> Any:
    if isinstance(value, list):
        return [_untyped(item) for item in value]
    if isinstance(value, dict):
        return {key: _untyped(item) for key, item in value.items()}
    return payload.loads(str(value)) if isinstance(value, Decimal) else value


def _checked(value: Any, kind: type, hint: Any) -> Any:
    if type(value) is not kind:
        raise TypeError(f"{_excerpt(value)} is no {getattr(hint, '__name__', hint)}")
    return value


def _excerpt(value: Any) -> str:
    """Only the kind of a value, since errors reach the cluster without a codec."""
    kinds = {dict: "an object", list: "a list", str: "this text", bool: "a boolean", type(None): "null"}
    return kinds.get(type(value), "this number")


@functools.cache
def _hints(kind: type) -> dict[str, Any]:
    return typing.get_type_hints(kind)
