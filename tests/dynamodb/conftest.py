"""Most tests share one cluster, and have tables of their own."""

import functools
import os

import pytest

pytest.register_assert_rewrite("nodes", "tables")

import nodes  # noqa: E402
from tables import Table  # noqa: E402


@pytest.fixture(scope="session")
def start():
    """Starts a cluster. It has few partitions, because each scan asks all of them."""
    nodes.isolate_environment()
    return functools.partial(nodes.started, os.environ["TESTED_PROGRAM"], "--partitions", "16")


@pytest.fixture(scope="session")
def cluster(start):
    """It refuses what Amazon refuses. `test_lenient.py` has what works by default."""
    with start(variables=["QUORAL_DYNAMODB_STRICT=true"]) as running:
        yield running


@pytest.fixture(scope="session")
def clients(cluster):
    return [cluster.client(node) for node in range(nodes.NODES)]


@pytest.fixture
def table(clients):
    return Table(clients).create()
