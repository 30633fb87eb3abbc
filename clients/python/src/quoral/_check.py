"""Checks the types of arguments. Each function returns the argument as it is sent, or raises a `TypeError`.

Python converts many types silently, and the stored value would not be what the caller meant: `bytes(5)` is
five zero bytes, `bytes([1, 2])` is two bytes, and `True` counts as the number 1. So the only conversion here
is from `str` to UTF-8.
"""

from __future__ import annotations

import numbers
from typing import Any


def _type_error(name: str, value: object, must_be: str) -> TypeError:
    # The message names the type only: the value may be long or secret.
    return TypeError(f"{name} is of type {type(value).__name__}, must be {must_be}")


def to_bytes(name: str, value: Any) -> bytes:
    """For keys and values."""
    if isinstance(value, str):
        return value.encode()
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise _type_error(name, value, "str or bytes; convert it, for example with str() or json.dumps()")


def only_bytes(name: str, value: Any) -> bytes:
    """For bytes that a node or a library made: a context, a session's token or a request id."""
    if isinstance(value, (bytes, bytearray, memoryview)):
        return bytes(value)
    raise _type_error(name, value, "bytes")


def string(name: str, value: Any) -> str:
    """For names of keyspaces."""
    if isinstance(value, str):
        return value
    raise _type_error(name, value, "str")


def integer(name: str, value: Any) -> int:
    """For counts."""
    if isinstance(value, numbers.Integral) and not isinstance(value, bool):
        return int(value)
    raise _type_error(name, value, "int")


def flag(name: str, value: Any) -> bool:
    """For switches that must not be turned off by a stray None."""
    if isinstance(value, bool):
        return value
    raise _type_error(name, value, "bool")


def seconds(name: str, value: Any) -> float:
    """For durations."""
    if isinstance(value, numbers.Real) and not isinstance(value, bool):
        return float(value)
    raise _type_error(name, value, "a number of seconds")
