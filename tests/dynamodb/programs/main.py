"""Starts a cluster for one NAME of `run`, and runs its program.

A program finds the URLs of two nodes in ENDPOINT and OTHER_ENDPOINT. The usual variables of AWS have a region and fake
keys. They also have the first URL, so a client that a library makes by itself does not reach Amazon either.
"""

import os
import pathlib
import subprocess
import sys

import nodes

HERE = pathlib.Path(__file__).parent
INSTALLED = os.environ["INSTALLED"]
PROGRAMS = {
    "cli": [f"{HERE}/cli"],
    "python": [sys.executable, f"{HERE}/programs.py"],
    "partiql": [sys.executable, f"{HERE}/partiql.py"],
    "node": ["node", f"{INSTALLED}/node/programs.mjs"],
    "go": [f"{INSTALLED}/go"],
    "java": ["java", "-XX:TieredStopAtLevel=1", "-cp", f"{INSTALLED}/java/*", f"{HERE}/Programs.java"],
    "tofu": [f"{HERE}/tofu"],
}


def main(quoral: str, name: str) -> None:
    nodes.isolate_environment()
    with nodes.started(quoral) as cluster:
        os.environ.update(ENDPOINT=cluster.urls[0], OTHER_ENDPOINT=cluster.urls[1], AWS_ENDPOINT_URL=cluster.urls[0])
        subprocess.run(PROGRAMS[name], check=True, timeout=600)
    print("passed")


if __name__ == "__main__":
    main(*sys.argv[1:])
