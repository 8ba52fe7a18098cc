"""The data of workflows and steps: JSON as `quorate.payload` writes it, read back as the types that a function declares.

| declared | is read from |
| --- | --- |
| a dataclass, a `TypedDict` | an object; members that a dataclass lacks are left out |
| a model of Pydantic | what Pydantic writes |
| `set`, `frozenset` | a list, sorted by the JSON of its items |
| `bytes`, `timedelta`, `Path` | base64, a number of seconds, a text |
| `Decimal` | a number, with all its digits |
| `list`, `tuple`, `dict`, unions, `Literal`, `NewType` | what they hold |
| `UUID`, `date`, `datetime`, `time`, an `Enum` | what `quorate.payload` makes of them |
| nothing, or `Any` | plain JSON |

What is written for a type is read back at once, and refused if it has changed. So the mistake shows where it is made, and not in the journal.
"""

from __future__ import annotations

import base64
import dataclasses
import datetime
import enum
import json
import pathlib
import typing
import uuid
from decimal import Decimal
from typing import Any, Protocol

from .. import payload
from . import models
from .hints import LISTS, MAPPINGS, SETS, UNIONS, is_record, members_of, origin_of

#: The only member of a payload that a codec has made.
ENCODED = "quorate/encoded"
SCALARS = (str, int, float, bool, type(None))
MICROSECOND = datetime.timedelta(microseconds=1)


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

    def write(self, value: Any, hint: Any = Any) -> str:
        """JSON. Raises `TypeError` or `ValueError` if the value has none, or if reading it as this type would not give the value back."""
        text = payload.dumps(self._plain(value))
        if hint is not Any:
            _refuse_change(value, typed(parse(text), hint))
        if self.codec is None:
            return text
        return json.dumps({ENCODED: base64.b64encode(self.codec.encode(text.encode())).decode()})

    def read(self, text: str, hint: Any = Any) -> Any:
        """Raises `TypeError` or `ValueError` if the JSON does not fit the type."""
        return self.convert(parse(text), hint)

    def convert(self, parsed: Any, hint: Any = Any) -> Any:
        """The same for JSON that `parse` has read."""
        return typed(self.decode(parsed), hint)

    def decode(self, parsed: Any) -> Any:
        """Data that no codec has made count as they are, since people send them by hand."""
        if not isinstance(parsed, dict) or list(parsed) != [ENCODED]:
            return parsed
        if self.codec is None:
            raise ValueError("the data are encoded, and this program has no codec")
        return parse(self.codec.decode(base64.b64decode(parsed[ENCODED])).decode())

    def _plain(self, value: Any) -> Any:
        """Leaves only what `payload` can write."""
        if type(value) in SCALARS:
            return value
        if isinstance(value, dict):
            return {self._plain(key): self._plain(item) for key, item in value.items()}
        if isinstance(value, (list, tuple)):
            return [self._plain(item) for item in value]
        if isinstance(value, (set, frozenset)):
            return sorted(map(self._plain, value), key=payload.dumps)
        if isinstance(value, bytes):
            return base64.b64encode(value).decode()
        if isinstance(value, datetime.timedelta):
            return Decimal(value // MICROSECOND) / 1_000_000
        if isinstance(value, pathlib.PurePath):
            return str(value)
        if models.is_model(type(value)):
            return models.write(value, self.codec)
        return self._plain(_members(value)) if is_record(type(value)) else value


PLAIN = Payloads()


def parse(text: str) -> Any:
    """JSON with a `Decimal` for each fraction."""
    return json.loads(text, parse_float=Decimal)


def typed(value: Any, hint: Any) -> Any:
    """Makes parsed JSON a value of this type."""
    origin, arguments = origin_of(hint), typing.get_args(hint)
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
    if origin in SETS:
        return (frozenset if origin is frozenset else set)(typed(item, arguments[0] if arguments else Any) for item in _checked(value, list, hint))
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
    return _instance(value, origin, hint)


def _instance(value: Any, kind: type[Any], hint: Any) -> Any:
    if models.is_model(kind):
        return models.read(_untyped(value), kind)
    if dataclasses.is_dataclass(kind):
        return _dataclass(_checked(value, dict, kind), kind, members_of(hint))
    if issubclass(kind, dict):
        hints = members_of(hint)
        return {name: typed(item, hints.get(name, Any)) for name, item in _checked(value, dict, kind).items()}
    if issubclass(kind, tuple):
        return kind(*map(typed, _checked(value, list, kind), members_of(hint).values()))
    if kind is bytes:
        return base64.b64decode(_checked(value, str, kind), validate=True)
    if issubclass(kind, pathlib.PurePath):
        return kind(_checked(value, str, kind))
    if kind is datetime.timedelta and type(value) in (int, Decimal) and abs(value) < datetime.timedelta.max.total_seconds():
        return round(value * 1_000_000) * MICROSECOND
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


def _dataclass(members: dict[str, Any], kind: Any, hints: dict[str, Any]) -> Any:
    fields = {field: typed(members[field.name], hints[field.name]) for field in dataclasses.fields(kind) if field.name in members}
    instance = kind(**{field.name: item for field, item in fields.items() if field.init})
    for field, item in fields.items():
        if not field.init:
            object.__setattr__(instance, field.name, item)  # the class may be frozen
    return instance


def _one_of(value: Any, hints: tuple[Any, ...], union: Any) -> Any:
    """A type that JSON has goes first, so that 1 stays an int in `float | int`. Of classes, the one whose members fit best does."""

    def distance(hint: Any) -> tuple[int, int]:
        if not isinstance(value, dict) or not is_record(origin_of(hint)):
            return (0, 0) if hint is type(value) else (0, 1 + (hint is datetime.datetime))  # a `datetime` would also read a date
        names = members_of(hint).keys()
        return len(value.keys() - names), len(names - value.keys())

    for hint in sorted(hints, key=distance):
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


def _members(record: Any) -> dict[str, Any]:
    names = type(record).model_fields if models.is_model(type(record)) else [field.name for field in dataclasses.fields(record)]
    return {name: getattr(record, name) for name in names}


def _refuse_change(value: Any, back: Any) -> None:
    """Plain JSON on only one side is no change: the annotation has asked for that."""
    pairs: Any = ()
    if is_record(type(value)) and is_record(type(back)):
        if type(value).__qualname__.partition("[")[0] != type(back).__qualname__.partition("[")[0]:  # Pydantic's `Page[int]` is a class
            raise TypeError(f"a {type(value).__name__} would be read as a {type(back).__name__}: declare its own type")
        pairs = zip(_members(value).values(), _members(back).values())
    elif isinstance(value, dict) and isinstance(back, dict):
        pairs = zip(value.values(), back.values())
    elif isinstance(value, (list, tuple)) and isinstance(back, (list, tuple)) and len(value) == len(back):
        pairs = zip(value, back)
    elif _is_plain(value) == _is_plain(back) and value != back and PLAIN.write(value) != PLAIN.write(back):
        raise ValueError(f"a {type(value).__name__} in it would be read as another value")
    for pair in pairs:
        _refuse_change(*pair)


def _is_plain(value: Any) -> bool:
    return type(value) in (*SCALARS, list, dict, payload.LongFloat)
