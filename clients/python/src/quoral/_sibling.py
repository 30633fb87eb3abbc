"""`Sibling` stands apart from `types.py`, because `errors.py` needs it, and `types.py` needs the errors."""

from __future__ import annotations

from dataclasses import dataclass


@dataclass(frozen=True)
class Sibling:
    """One of the concurrent values of a key."""

    value: bytes
    #: The version's time, from a hybrid logical clock: (milliseconds since 1970) << 16 | counter.
    stamp: int
    #: When the value expires, in milliseconds since 1970; 0 means never.
    expires_at_ms: int = 0


# Pickles and `help` name the public module.
Sibling.__module__ = "quoral.types"
