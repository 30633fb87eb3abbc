"""The rows of `bench/peers transactions`, and how evenly the clients have shared their commits."""

from __future__ import annotations

from .cluster import Figures

# A system of bench/load, an operation, the number of clients, and a pattern of keys. Transfers ignore the pattern.
MEASUREMENTS: dict[str, tuple[str, str, int, str]] = {
    "cas_new": ("quoral-cas", "put-if", 64, "new"),
    "two_new": ("quoral-cas", "put-two", 64, "new"),
    "etcd_two_new": ("etcd", "put-two", 64, "new"),
    "cas_own": ("quoral-cas", "put-if", 64, "own"),
    "two_own": ("quoral-cas", "put-two", 64, "own"),
    "etcd_two_own": ("etcd", "put-two", 64, "own"),
    "transfer": ("quoral-cas", "transfer", 16, "busy"),
    "etcd_transfer": ("etcd", "transfer", 16, "busy"),
    "transfer_by_adds": ("quoral-cas", "transfer-by-adds", 16, "busy"),
}
RATIOS: dict[str, tuple[str, str]] = {
    "two_new_vs_cas": ("two_new", "cas_new"),
    "two_own_vs_cas": ("two_own", "cas_own"),
    "two_new_vs_etcd": ("two_new", "etcd_two_new"),
    "two_own_vs_etcd": ("two_own", "etcd_two_own"),
    "transfer_vs_etcd": ("transfer", "etcd_transfer"),
    "transfer_by_adds_vs_etcd": ("transfer_by_adds", "etcd_transfer"),
}
LEGEND = """\
cas: a conditional put; two: a transaction of two conditional puts
new: keys that were never written; own: each client writes its own keys again and again
transfer: 16 clients read two of ten accounts, and write them if unchanged; by_adds: two adds and no read"""


def print_shares(runs: dict[str, list[Figures]]) -> None:
    print(f"\n{'COMMITS OF A CLIENT PER TURN':28} {'FEWEST':>10} {'MOST':>8}")
    for name, turns in runs.items():
        if "transfer" in name:
            fewest = min(turn["fewest"] for turn in turns)
            most = max(turn["most"] for turn in turns)
            print(f"{name:28} {fewest:10.0f} {most:8.0f}")
    print(f"\n{LEGEND}")
