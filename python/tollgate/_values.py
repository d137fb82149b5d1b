"""Converts Python, NumPy and pandas values to JSON, without importing NumPy or pandas."""

import json
from collections.abc import Iterable, Iterator, Mapping
from datetime import date
from decimal import Decimal
from typing import Any
from uuid import UUID

_BATCH_ROWS = 2000
# Half of the server's limit for a request body.
_BATCH_BYTES = 1 << 20


def plain(value: Any) -> Any:
    """Returns a JSON-compatible value. NaN, NaT and NA become None."""
    if value is None or isinstance(value, (str, int)):
        return value
    if isinstance(value, Mapping):
        return {name: plain(item) for name, item in value.items()}
    if isinstance(value, (list, tuple)):
        return [plain(item) for item in value]
    if type(value).__module__ == "numpy":
        return plain((value.astype("datetime64[us]") if value.dtype.kind == "M" else value).tolist())
    if type(value).__name__ == "NAType" or value != value:
        return None
    if isinstance(value, float):
        # pandas stores an integer column as floats if a value is missing. ID 7 must not become "7.0".
        return int(value) if value.is_integer() and abs(value) < 2**53 else value
    if isinstance(value, date):
        return value.isoformat()
    if isinstance(value, Decimal):
        return format(value, "f")
    if isinstance(value, UUID):
        return str(value)
    if isinstance(value, bytes):
        return value.hex()
    raise TypeError(f"cannot send a value of type {type(value).__name__}; convert it to a string or number")


def encode(value: Any) -> bytes:
    return json.dumps(plain(value), allow_nan=False, separators=(",", ":")).encode()


def batches(rows: Iterable[Any]) -> Iterator[list[Any]]:
    """Splits rows into lists that fit in one request."""
    batch: list[Any] = []
    size = 0
    for row in map(plain, rows):
        length = len(json.dumps(row))
        if batch and (len(batch) == _BATCH_ROWS or size + length > _BATCH_BYTES):
            yield batch
            batch, size = [], 0
        batch.append(row)
        size += length
    if batch:
        yield batch
