from collections.abc import Iterator
from pathlib import Path
from uuid import uuid4

import pytest
from local_cluster import Cluster

from headwater import Client


@pytest.fixture(scope="session")
def cluster(tmp_path_factory: pytest.TempPathFactory) -> Iterator[Cluster]:
    """Three nodes that all tests share. A test that disturbs nodes uses `own_cluster`."""
    with Cluster(tmp_path_factory.mktemp("cluster"), "--embedded-read-leases", "on") as cluster:
        yield cluster


@pytest.fixture
def own_cluster(tmp_path: Path) -> Iterator[Cluster]:
    with Cluster(tmp_path) as cluster:
        yield cluster


@pytest.fixture
def client(cluster: Cluster) -> Iterator[Client]:
    with Client.connect(cluster.nodes, timeout=30) as client:
        yield client


@pytest.fixture
def client_without_feed_wal(tmp_path: Path) -> Iterator[Client]:
    with Cluster(tmp_path, "--feed-wal", "off") as cluster, Client.connect(cluster.nodes, timeout=30) as client:
        yield client


@pytest.fixture
def prefix() -> str:
    """A prefix that no other test uses."""
    return f"{uuid4().hex}/"
