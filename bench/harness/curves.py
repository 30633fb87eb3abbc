"""Draws figures over time as SVG: a panel for each figure, and in it a curve for each run."""

from __future__ import annotations

import html
import math
from collections.abc import Mapping, Sequence

from .cluster import Figures

COLOURS = ("#1f6feb", "#8c959f", "#15803d")
COLUMNS = 2
# The size of a panel's axes, and the room to their left and above them.
WIDTH, HEIGHT = 400, 140
LEFT, ABOVE = 80, 60
HEAD = 40
TICKS = 4


def rounded_up(value: float) -> float:
    """The end of an axis whose ticks are round numbers."""
    if value <= 0:
        return TICKS
    power = 10.0 ** math.floor(math.log10(value / TICKS))
    return next(TICKS * step * power for step in (1, 1.5, 2, 2.5, 5, 10, 20) if TICKS * step * power >= value)


def panel(title: str, field: str, runs: Mapping[str, Sequence[Figures]]) -> list[str]:
    samples = [sample for run in runs.values() for sample in run if field in sample]
    end = max(round(sample["second"]) for run in runs.values() for sample in run)
    top = rounded_up(max(sample[field] for sample in samples))
    parts = [f'<text y="-10" font-weight="bold">{html.escape(title)}</text>']
    for tick in range(TICKS + 1):
        y = HEIGHT - HEIGHT * tick / TICKS
        parts.append(f'<path d="M0 {y}H{WIDTH}" stroke="#ddd"/>')
        parts.append(f'<text x="-6" y="{y + 4}" text-anchor="end">{top * tick / TICKS:.10g}</text>')
    # The bars compare the thirds of a run.
    for third in range(4):
        x = WIDTH * third / 3
        parts.append(f'<path d="M{x:.1f} 0V{HEIGHT}" stroke="#ddd"/>')
        parts.append(f'<text x="{x:.1f}" y="{HEIGHT + 16}" text-anchor="middle">{end * third / 3:.0f} s</text>')
    for colour, run in zip(COLOURS, runs.values()):
        points = [(WIDTH * s["second"] / end, HEIGHT - HEIGHT * s[field] / top) for s in run if field in s]
        text = " ".join(f"{x:.1f},{y:.1f}" for x, y in points)
        parts.append(f'<polyline fill="none" stroke="{colour}" stroke-width="1.5" points="{text}"/>')
    return parts


def svg(title: str, fields: Mapping[str, str], runs: Mapping[str, Sequence[Figures]]) -> str:
    """`fields` has the figures by their titles. One that no sample has is left out. Each sample has its `second`."""
    shown = {name: field for name, field in fields.items() if any(field in s for run in runs.values() for s in run)}
    width = COLUMNS * (LEFT + WIDTH) + 30
    height = HEAD + math.ceil(len(shown) / COLUMNS) * (ABOVE + HEIGHT) + 30
    parts = [
        f'<svg xmlns="http://www.w3.org/2000/svg" viewBox="0 0 {width} {height}" font-family="sans-serif" '
        'font-size="12" fill="#333"><rect width="100%" height="100%" fill="white"/>',
        f'<text x="{LEFT}" y="24" font-size="15">{html.escape(title)}</text>',
    ]
    for number, (colour, name) in enumerate(zip(COLOURS, runs)):
        parts.append(f'<text x="{LEFT + 130 * number}" y="48" fill="{colour}">{html.escape(name)}</text>')
    for number, (name, field) in enumerate(shown.items()):
        row, column = divmod(number, COLUMNS)
        x, y = LEFT + column * (LEFT + WIDTH), HEAD + ABOVE + row * (ABOVE + HEIGHT)
        parts += [f'<g transform="translate({x} {y})">', *panel(name, field, runs), "</g>"]
    return "\n".join([*parts, "</svg>"]) + "\n"
