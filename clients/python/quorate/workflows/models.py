"""Pydantic writes and reads its own models. This adds what a journal needs: the same text each time, and the same model after reading it."""

from __future__ import annotations

import json
from typing import Any

from .. import payload

#: What Pydantic writes for a secret.
MASK = "**********"


def is_model(kind: object) -> bool:
    """Pydantic is no dependency, so a model is known by its methods."""
    return isinstance(kind, type) and hasattr(kind, "model_validate_json")


def write(model: Any, codec: object) -> Any:
    """Plain JSON, with aliases if the model also reads them. A secret is written only for a codec."""
    forms = []
    for by_alias in (True, False):
        options = {"by_alias": by_alias, "round_trip": True}
        forms.append(_mended(json.loads(model.model_dump_json(**options)), model.model_dump(**options), codec))
        try:
            if read(forms[-1], type(model)).model_dump(**options) == model.model_dump(**options):
                return forms[-1]
        except ValueError:
            continue
    return forms[0]


def read(plain: Any, kind: Any) -> Any:
    """Raises `ValueError`, which has none of the data."""
    try:
        return kind.model_validate_json(payload.dumps(_with_all_digits(plain)))
    except ValueError as error:
        flaws = [f"{'.'.join(map(str, it['loc']))}: {it['msg']}" for it in getattr(error, "errors", list)()]
        raise ValueError(f"this is no {kind.__name__} ({'; '.join(flaws) or error})") from None


def _mended(written: Any, held: Any, codec: object) -> Any:
    """`written` is the JSON of `held`, with sets in the order of their hashes, and without secrets."""
    if isinstance(held, (set, frozenset)) and isinstance(written, list):
        return sorted(written, key=payload.dumps)
    if hasattr(held, "get_secret_value") and written == MASK:
        if codec is None:
            raise ValueError(f"a {type(held).__name__} would be stored as it is: give the app a codec, or let the step fetch the secret")
        secret = held.get_secret_value()
        return secret.decode() if isinstance(secret, bytes) else secret
    if isinstance(held, dict) and isinstance(written, dict) and len(held) == len(written):
        return {name: _mended(item, its, codec) for (name, item), its in zip(written.items(), held.values())}
    if isinstance(held, (list, tuple)) and isinstance(written, list) and len(held) == len(written):
        return [_mended(item, its, codec) for item, its in zip(written, held)]
    return written


def _with_all_digits(plain: Any) -> Any:
    """Pydantic reads each fraction as a float, but keeps the digits of a text."""
    if isinstance(plain, dict):
        return {name: _with_all_digits(item) for name, item in plain.items()}
    if isinstance(plain, list):
        return [_with_all_digits(item) for item in plain]
    return str(plain) if isinstance(plain, payload.LongFloat) else plain
