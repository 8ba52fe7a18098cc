"""What annotations say: the members of a class, and whether JSON can tell the types of a union apart."""

from __future__ import annotations

import collections.abc
import dataclasses
import datetime
import enum
import functools
import itertools
import pathlib
import types
import typing
import uuid
from decimal import Decimal
from typing import Any

from .models import is_model

LISTS = (list, collections.abc.Sequence, collections.abc.MutableSequence)
SETS = (set, frozenset, collections.abc.Set)
MAPPINGS = (dict, collections.abc.Mapping)
UNIONS = (typing.Union, getattr(types, "UnionType", typing.Union))
#: The types whose JSON a plain type would take for its own.
HIDDEN_BY: dict[Any, tuple[type, ...]] = {
    str: (uuid.UUID, datetime.date, datetime.time, bytes, pathlib.PurePath, enum.Enum),
    float: (Decimal, datetime.timedelta),
    int: (datetime.timedelta,),
    list: (tuple, set, frozenset),
}


def origin_of(hint: Any) -> Any:
    """`list` for `list[int]`, and for `list`."""
    return typing.get_origin(hint) or hint


def is_record(kind: Any) -> bool:
    """Whether it is a dataclass or a model."""
    return isinstance(kind, type) and (dataclasses.is_dataclass(kind) or is_model(kind))


def members_of(hint: Any) -> dict[str, Any]:
    """The types of the members of a class. Those of a generic class are filled in, also from its bases."""
    kind = origin_of(hint)
    if is_model(kind):
        return {name: field.annotation for name, field in kind.model_fields.items()}
    members = dict(_declared(kind))
    for base in getattr(kind, "__orig_bases__", ()):
        if dataclasses.is_dataclass(origin_of(base)):
            members.update({name: it for name, it in members_of(base).items() if name not in vars(kind).get("__annotations__", ())})
    given = dict(zip(getattr(kind, "__parameters__", ()), typing.get_args(hint)))
    return {name: _filled(it, given) for name, it in members.items()} if given else members


def refuse_ambiguous(hint: Any, seen: tuple[Any, ...] = ()) -> None:
    """Raises `TypeError` if the type has a union in which two types have the same JSON."""
    origin, parts = origin_of(hint), typing.get_args(hint)
    if hint in seen or origin is typing.Literal:
        return
    if origin in UNIONS:
        for one, other in itertools.permutations(parts, 2):
            if _hides(one, other):
                names = " from ".join(getattr(it, "__name__", str(it)) for it in (one, other))
                raise TypeError(f"JSON cannot tell {names}: use one of them, or classes that each have a member like `kind: Literal['a']`")
    for part in [*parts, *(members_of(hint).values() if is_record(origin) else ())]:
        refuse_ambiguous(part, (*seen, hint))


def _hides(one: Any, other: Any) -> bool:
    kind, other_kind = origin_of(one), origin_of(other)
    if is_record(other_kind):
        return kind in MAPPINGS or (is_record(kind) and members_of(one) == members_of(other))
    return isinstance(other_kind, type) and issubclass(other_kind, HIDDEN_BY.get(kind, ())) and not issubclass(other_kind, kind)


def _filled(hint: Any, given: dict[Any, Any]) -> Any:
    if isinstance(hint, typing.TypeVar):
        return given.get(hint, hint)
    variables = getattr(hint, "__parameters__", ()) if typing.get_origin(hint) else ()
    return hint[tuple(given.get(it, it) for it in variables)] if variables else hint


@functools.cache
def _declared(kind: type) -> dict[str, Any]:
    return typing.get_type_hints(kind)
