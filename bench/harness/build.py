"""Builds the programs that a script was not given."""

from __future__ import annotations

import os
import subprocess
from pathlib import Path

ROOT = Path(__file__).resolve().parents[2]
TARGET = Path(os.environ.get("CARGO_TARGET_DIR") or ROOT / "target").resolve()


def built(name: str, profile: str, *options: str) -> str:
    build = ["cargo", "build", "--profile", profile, "--locked", "--target-dir", str(TARGET)]
    subprocess.run([*build, *options], cwd=ROOT, check=True)
    return str(TARGET / profile / name)
