"""Puts the results of `bench/figures` into the templates in bench/pages.

A template names a figure as `{PART.NAME}`, which stands for the median of its values. `{PART.NAME:max}` is the highest
value, and `{PART.NAME:range}` the lowest and the highest. Each number is rounded to two significant digits.
"""

from __future__ import annotations

import math
import re
import statistics
import sys
from collections.abc import Mapping
from pathlib import Path
from typing import Union

from .build import ROOT

TEMPLATES = ROOT / "bench" / "pages"
PLACEHOLDER = re.compile(r"\{([\w-]+)\.(\w+)(?::(max|range))?\}")

# What a part has measured. A figure has a value for each round, or is a text that is shown as it is.
Results = Mapping[str, Union[list[float], str]]


def two_digits(number: float) -> str:
    rounded = float(f"{number:.2g}")
    decimals = max(0, 1 - math.floor(math.log10(rounded))) if rounded else 0
    return f"{rounded:,.{decimals}f}".replace(",", " ")


def filled(template: str, parts: Mapping[str, Results]) -> str:
    """The figures of a part without results become question marks."""

    def text_of(placeholder: re.Match[str]) -> str:
        part, name, form = placeholder.groups()
        figure = parts[part][name] if part in parts else "?"
        if isinstance(figure, str):
            return figure
        if form == "range":
            return f"{two_digits(min(figure))} to {two_digits(max(figure))}"
        return two_digits(max(figure) if form == "max" else statistics.median(figure))

    return PLACEHOLDER.sub(text_of, (TEMPLATES / template).read_text())


def readme_with(passage: str) -> str:
    """The passage replaces the one in the README that has the same first and last line."""
    first, *_, last = passage.splitlines(keepends=True)
    before, _, rest = (ROOT / "README.md").read_text().partition(first)
    if last not in rest:
        sys.exit(f"figures: README.md has no passage with the first and the last line of {TEMPLATES / 'speed.md'}")
    return before + passage + rest.partition(last)[2]


def write(folder: Path, parts: Mapping[str, Results]) -> None:
    """Writes README.md and docs/performance.md below this folder."""
    pages = {
        folder / "README.md": readme_with(filled("speed.md", parts)),
        folder / "docs" / "performance.md": filled("performance.md", parts),
    }
    for path, text in pages.items():
        path.parent.mkdir(parents=True, exist_ok=True)
        path.write_text(text)
