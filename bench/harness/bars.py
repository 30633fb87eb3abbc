"""Judges the samples of `bench/churn`. It only computes."""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import NamedTuple

from .cluster import Figures

# The names of the runs.
DEATHS = "with deaths"
NO_DEATHS = "without deaths"
HALF_RATE = "at half rate"

GROWTH_MAX = 1.15
LWW_RATIO_MIN = 0.7
OTHER_RATIO_MIN = 0.4
P999_MAX_MS = 200

Samples = Sequence[Figures]


class Finding(NamedTuple):
    text: str
    # It is None for a figure without a bar.
    is_met: bool | None = None


def third(samples: Samples, number: int) -> Samples:
    """The first third has the number 1."""
    return samples[len(samples) * (number - 1) // 3 : len(samples) * number // 3]


def total(samples: Samples, field: str) -> float:
    return sum(sample[field] for sample in samples)


def ratio(dividend: float, divisor: float) -> float:
    """The ratio to 0 is not a number, which meets no bar."""
    return dividend / divisor if divisor else float("nan")


def rate(samples: Samples) -> float:
    return total(samples, "requests") / total(samples, "seconds")


def sustained_rate(samples: Samples) -> float:
    return rate(third(samples, 3))


def cpu_per_request(samples: Samples, field: str = "server_cpu_total_us") -> float:
    return ratio(total(samples, field), total(samples, "requests"))


def growth(samples: Samples) -> Iterator[Finding]:
    for title, field in {"records": "records", "disk, MB": "disk_mb", "memory, MiB": "memory_mib"}.items():
        if field in samples[0]:
            second, last = (max(sample[field] for sample in third(samples, number)) for number in (2, 3))
            text = f"peak of {title}: {second:.0f} in the second third, {last:.0f} in the last"
            grown = ratio(last, second)
            yield Finding(f"{text}; ratio {grown:.2f} (at most {GROWTH_MAX})", grown <= GROWTH_MAX)


def cost_of_deaths(interface: str, samples: Samples, without: Samples) -> Iterator[Finding]:
    least = LWW_RATIO_MIN if interface == "lww" else OTHER_RATIO_MIN
    share = ratio(sustained_rate(samples), rate(without))
    text = f"{rate(without):.0f} requests/s without deaths; the sustained rate is {share:.2f} of that"
    yield Finding(f"{text} (at least {least})", share >= least)
    last = third(samples, 3)
    plain = cpu_per_request(without)
    yield Finding(f"CPU time of a request without deaths: {plain:.0f} µs")
    if purged := total(last, "purged"):
        each = (total(last, "server_cpu_total_us") - plain * total(last, "requests")) / purged
        yield Finding(f"further CPU time for each purged key: about {each:.0f} µs, or {each / plain:.2f} such requests")


def findings(interface: str, runs: Mapping[str, Samples]) -> Iterator[Finding]:
    samples = runs[DEATHS]
    last = third(samples, 3)
    server, client = cpu_per_request(last), cpu_per_request(last, "client_cpu_total_us")
    yield Finding(f"sustained rate: {sustained_rate(samples):.0f} requests/s")
    yield Finding(f"CPU time of a request: {server:.0f} µs in the nodes, {client:.0f} µs in the client")
    yield from growth(samples)
    if "purged" in samples[0]:
        # Flat curves prove nothing about work that never ran.
        purged = total(last, "purged") / total(last, "seconds")
        yield Finding(f"purged in the last third: {purged:.0f} keys/s (more than none)", purged > 0)
    if NO_DEATHS in runs:
        yield from cost_of_deaths(interface, samples, runs[NO_DEATHS])
    if HALF_RATE in runs:
        p999 = runs[HALF_RATE][-1]["p999_so_far_us"] / 1000
        text = f"p99.9 at {rate(runs[HALF_RATE]):.0f} requests/s: {p999:.1f} ms (under {P999_MAX_MS})"
        yield Finding(text, p999 < P999_MAX_MS)
    failed = sum(total(run, "errors") for run in runs.values())
    yield Finding(f"failed requests: {failed:.0f} (none)", failed == 0)
