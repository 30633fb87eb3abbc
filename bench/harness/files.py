"""The files of a data directory. A running node may delete each of them at any moment."""

from __future__ import annotations

import contextlib
import os
from pathlib import Path


def sizes(folder: Path) -> dict[Path, int]:
    found = {}
    for parent, _, names in os.walk(folder):
        for path in (Path(parent, name) for name in names):
            with contextlib.suppress(FileNotFoundError):
                found[path] = path.stat().st_size
    return found


def describe(folder: Path) -> str:
    found = sizes(folder)
    return f"{sum(found.values()) / 1e9:.2f} GB in {len(found)} files"


def sync(folder: Path, evict: bool = False) -> None:
    """With `evict` the files also leave the page cache. The files of other programs stay there."""
    for path in sizes(folder):
        with contextlib.suppress(FileNotFoundError), path.open("rb") as file:
            os.fsync(file)
            if evict:
                os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
