"""Memory limits that include the page cache. The groups lie below this process's own, so its limits still hold."""

from __future__ import annotations

import contextlib
import os
import sys
from collections.abc import Iterator
from pathlib import Path


def own_group() -> Path:
    lines = (line.split(":", 2) for line in Path("/proc/self/cgroup").read_text().splitlines())
    paths = {controller: path for _, controller, path in lines}
    return Path(f"/sys/fs/cgroup/memory{paths['memory']}" if "memory" in paths else f"/sys/fs/cgroup{paths['']}")


def make_groups(undo: contextlib.ExitStack, count: int, limit_bytes: int) -> list[Path]:
    parent = own_group()
    pid = str(os.getpid())

    def child(name: object) -> Path:
        group = parent / f"quoral-bench-{pid}-{name}"
        group.mkdir()
        undo.callback(group.rmdir)
        return group

    controllers = parent / "cgroup.subtree_control"
    is_v2 = controllers.exists()
    if is_v2 and "memory" not in controllers.read_text().split():
        # In cgroup v2, only a group without processes can give a controller to its children.
        (child("script") / "cgroup.procs").write_text(pid)
        undo.callback((parent / "cgroup.procs").write_text, pid)
        controllers.write_text("+memory")
        undo.callback(controllers.write_text, "-memory")
    groups = [child(number) for number in range(count)]
    for group in groups:
        (group / ("memory.max" if is_v2 else "memory.limit_in_bytes")).write_text(str(limit_bytes))
        swap = group / ("memory.swap.max" if is_v2 else "memory.swappiness")
        if swap.exists():
            swap.write_text("0")
    return groups


@contextlib.contextmanager
def memory_limits(count: int, limit_bytes: int) -> Iterator[list[list[str]]]:
    """Gives a launcher for each of `count` groups. What they launch must end within the block."""
    with contextlib.ExitStack() as undo:
        try:
            groups = make_groups(undo, count, limit_bytes)
        except OSError as error:
            sys.exit(
                f"bench: can't limit the memory: {error}\nWith cgroup v1 this needs root. With v2, run the script "
                "under `systemd-run --user --scope -p Delegate=yes`"
            )
        yield [["sh", "-c", 'echo $$ > "$0" && exec "$@"', str(group / "cgroup.procs")] for group in groups]
