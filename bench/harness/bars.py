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
# Dead keys wait for their purge in any case, so the age of the oldest one is not 0, and it varies.
BACKLOG_GROWTH_MAX_SECONDS = 5
RATE_KEPT_MIN = 0.9
LWW_RATIO_MIN = 0.7
OTHER_RATIO_MIN = 0.4
P999_MAX_MS = 200
# The ages of the oldest due work of the jobs that remove dead keys.
BACKLOGS = {job: f"backlog_seconds of {job}" for job in ("tombstones", "expired items")}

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


def peaks(samples: Samples, field: str) -> list[float]:
    """Returns the peaks of the second third and of the last."""
    return [max(sample[field] for sample in third(samples, number)) for number in (2, 3)]


def growth(samples: Samples) -> Iterator[Finding]:
    for title, field in {"records": "records", "disk, MB": "disk_mb", "memory, MiB": "memory_mib"}.items():
        if field in samples[0]:
            second, last = peaks(samples, field)
            text = f"peak of {title}: {second:.0f} in the second third, {last:.0f} in the last"
            grown = ratio(last, second)
            yield Finding(f"{text}; ratio {grown:.2f} (at most {GROWTH_MAX})", grown <= GROWTH_MAX)


def keeping_up(samples: Samples) -> Iterator[Finding]:
    """The bars on growth alone would pass a purge that misses one key in twenty, or a rate that keeps falling."""
    kept = ratio(sustained_rate(samples), rate(third(samples, 2)))
    text = f"the last third has {kept:.2f} of the rate of the second (at least {RATE_KEPT_MIN})"
    yield Finding(text, kept >= RATE_KEPT_MIN)
    for job, field in BACKLOGS.items():
        if field in samples[0]:
            second, last = peaks(samples, field)
            text = f"peak of the backlog of {job}: {second:.1f} s in the second third, {last:.1f} s in the last"
            is_met = last <= second + BACKLOG_GROWTH_MAX_SECONDS
            yield Finding(f"{text} (at most {BACKLOG_GROWTH_MAX_SECONDS} s more)", is_met)


def cost_of_deaths(interface: str, samples: Samples, without: Samples) -> Iterator[Finding]:
    least = LWW_RATIO_MIN if interface == "lww" else OTHER_RATIO_MIN
    # Without deaths the store keeps growing, and a baseline that slows down for that would raise the ratio.
    early = third(without, 1) or without
    baseline = max(without, early, key=rate)
    yield Finding(f"without deaths: {rate(without):.0f} requests/s, and {rate(early):.0f} in the first third")
    share = ratio(sustained_rate(samples), rate(baseline))
    text = f"the sustained rate is {share:.2f} of the higher rate without deaths"
    yield Finding(f"{text} (at least {least})", share >= least)
    last = third(samples, 3)
    plain = cpu_per_request(baseline)
    yield Finding(f"CPU time of a request without deaths: {plain:.0f} µs")
    if purged := total(last, "purged"):
        each = (total(last, "server_cpu_total_us") - plain * total(last, "requests")) / purged
        yield Finding(f"further CPU time for each purged key: about {each:.0f} µs, or {each / plain:.2f} such requests")


def findings(interface: str, runs: Mapping[str, Samples]) -> Iterator[Finding]:
    samples = runs[DEATHS]
    last = third(samples, 3)
    server, client = cpu_per_request(last), cpu_per_request(last, "client_cpu_total_us")
    yield Finding(f"sustained rate: {sustained_rate(samples):.0f} requests/s")
    if "write_pause_percent" in samples[0]:
        yield Finding(f"writes were held for {total(last, 'write_pause_percent') / len(last):.0f} % of the last third")
    yield Finding(f"CPU time of a request: {server:.0f} µs in the nodes, {client:.0f} µs in the client")
    yield from growth(samples)
    yield from keeping_up(samples)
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


def not_judged(runs: Mapping[str, Samples]) -> Iterator[str]:
    """Names what these runs of Quoral give no verdict on, so that the exit code 0 is not taken for one."""
    for job, field in BACKLOGS.items():
        if field not in runs[DEATHS][0]:
            yield f"the backlog of {job} (no metric)"
    if NO_DEATHS not in runs:
        yield "the ratio to the rate without deaths (--no-baseline)"
    if HALF_RATE not in runs:
        yield "p99.9 (needs --half-rate)"
    yield "the CPU time of a purge (only an estimate)"


def beside_cassandra(own: Mapping[str, Samples], other: Mapping[str, Samples], is_long_enough: bool) -> str:
    """The ratio shares its line with the reasons to doubt it, because that line gets quoted alone."""
    doubts = {
        "the runs were too short": not is_long_enough,
        "lww has missed a bar": any(finding.is_met is False for finding in findings("lww", own)),
        "Cassandra was not warm": not other[DEATHS][-1].get("is_warm"),
        "requests to Cassandra have failed": total(other[DEATHS], "errors") > 0,
    }
    times = ratio(sustained_rate(own[DEATHS]), sustained_rate(other[DEATHS]))
    text = f"lww has {times:.2f} times the rate of Cassandra in the last third"
    reasons = [reason for reason, holds in doubts.items() if holds]
    return f"{text}; NOT VALID: {', '.join(reasons)}" if reasons else text
