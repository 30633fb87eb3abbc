"""Tells whether other programs, or the host of a virtual machine, take CPU time from a measurement.

It can't see their use of the disk, or the processes of another container.
"""

from __future__ import annotations

import contextlib
import os
import time
from pathlib import Path

# A measurement is disturbed when others take more than this share of the CPU time of its cores.
SHARE_MAX = 0.1
KERNEL_THREAD_FLAG = 0x0020_0000


def foreign_ticks() -> int:
    """The CPU time of all processes but this one and its descendants.

    The kernel's threads don't count, because they write the files and carry the packets of the measurement.
    """
    parents: dict[int, int] = {}
    ticks: dict[int, int] = {}
    for pid in (int(name) for name in os.listdir("/proc") if name.isdigit()):
        with contextlib.suppress(FileNotFoundError, ProcessLookupError):
            # These are the fields after the name, which stands in parentheses and may contain spaces.
            fields = Path(f"/proc/{pid}/stat").read_bytes().rpartition(b")")[2].split()
            parents[pid] = int(fields[1])
            if not int(fields[6]) & KERNEL_THREAD_FLAG:
                # User and system time, and the same of the children that have ended. So short processes count too.
                ticks[pid] = sum(map(int, fields[11:15]))

    def is_own(pid: int) -> bool:
        return pid == os.getpid() or (pid in parents and is_own(parents[pid]))

    return sum(used for pid, used in ticks.items() if not is_own(pid))


def lost_seconds() -> float:
    """The CPU time of other programs, and the steal time."""
    stolen_ticks = int(Path("/proc/stat").read_text().split()[8])
    return (foreign_ticks() + stolen_ticks) / os.sysconf("SC_CLK_TCK")


class Window:
    """A span of time, which begins when this is made. All that others use counts as taken from its `cores`."""

    def __init__(self, seconds: int, cores: int | None = None) -> None:
        self.seconds = seconds
        self.cores = cores or len(os.sched_getaffinity(0))
        self.lost_before = lost_seconds()

    def lost_share(self) -> float:
        """The share of the whole window's CPU time that has been lost so far."""
        return (lost_seconds() - self.lost_before) / self.seconds / self.cores


def wait_for_quiet(seconds_max: int) -> None:
    """Returns after five quiet seconds, or when the time is over."""
    for _ in range(0, seconds_max, 5):
        window = Window(5)
        time.sleep(window.seconds)
        if window.lost_share() <= SHARE_MAX:
            return
