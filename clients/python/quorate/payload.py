"""The JSON of a task's input and result, in which no digit is lost.

| Python | JSON |
| --- | --- |
| `Decimal`, `LongFloat` | a number with all its digits |
| a dataclass, a model of Pydantic | an object with its fields |
| `UUID` | a string |
| `date`, `datetime`, `time` | a string in ISO 8601 |
| a member of an `Enum` | its value |
"""

from __future__ import annotations

import dataclasses
import datetime
import enum
import json
import uuid
from decimal import Decimal
from typing import Any, final

_scalar = json.JSONEncoder(ensure_ascii=False, allow_nan=False).encode


@final
class LongFloat(float):
    """A number with more digits than a float has. It is written as it came, and `Decimal(str(number))` has all its digits.

    Arithmetic gives ordinary floats, so a function that expects floats keeps working.
    """

    _digits: str

    def __new__(cls, digits: str) -> LongFloat:
        number = super().__new__(cls, digits)
        number._digits = str(digits)
        return number

    def __getnewargs__(self) -> tuple[Any]:
        return (self._digits,)

    def __repr__(self) -> str:
        return self._digits

    __str__ = __repr__


def loads(text: str) -> Any:
    """Like `json.loads`, with a `LongFloat` wherever a float would lose digits."""
    return json.loads(text, parse_float=_float)


def _float(digits: str) -> float:
    number = float(digits)
    return number if Decimal(repr(number)) == Decimal(digits) else LongFloat(digits)


def dumps(value: Any) -> str:
    """Like `json.dumps`, for the types of the table too. Raises `TypeError`, `ValueError` or `RecursionError` for what has no JSON."""
    if isinstance(value, dict):
        return "{" + ",".join([f"{_key(key)}:{dumps(item)}" for key, item in value.items()]) + "}"
    if isinstance(value, (list, tuple)):
        return "[" + ",".join([dumps(item) for item in value]) + "]"
    if isinstance(value, (Decimal, LongFloat)):
        if not Decimal(str(value)).is_finite():
            raise ValueError(f"{value} is no number in JSON")
        return str(value)
    plain = _plain(value)
    return _scalar(value) if plain is value else dumps(plain)


def _key(key: Any) -> str:
    key = _plain(key)
    if not (key is None or isinstance(key, (str, int, float, Decimal))):
        raise TypeError(f"a {type(key).__name__} cannot be the name of a member in JSON")
    return _scalar(key if isinstance(key, str) else dumps(key))


def _plain(value: Any) -> Any:
    if isinstance(value, enum.Enum):
        return value.value
    if isinstance(value, uuid.UUID):
        return str(value)
    if isinstance(value, (datetime.date, datetime.time)):
        return value.isoformat()
    if hasattr(value, "model_dump") and not isinstance(value, type):
        return value.model_dump(by_alias=True)
    if dataclasses.is_dataclass(value) and not isinstance(value, type):
        return {field.name: getattr(value, field.name) for field in dataclasses.fields(value)}
    return value
