"""Runs the Python programs of the released and the current manual. The cluster tests `manual` run the rest."""

import json
import os
import re
import socket
import subprocess
import sys
from http.client import HTTPConnection
from pathlib import Path

import pytest
from eventsourcing.persistence import IntegrityError, Tracking
from eventsourcing_support import shop
from local_cluster import Cluster

from headwater import Client

ROOT = Path(__file__).parents[3]


@pytest.fixture(scope="module", params=["released", "current"])
def manual(request, tmp_path_factory):
    """The root of one edition's pages and example programs."""
    if request.param == "current":
        return ROOT
    directory = tmp_path_factory.mktemp("manual")
    subprocess.run(["tar", "-xzf", ROOT / "tests/compat/fixtures/manual-db3af3b2.tar.gz"], cwd=directory, check=True)
    return directory


@pytest.fixture
def node(tmp_path, monkeypatch):
    """The RW's address in a new cluster with default settings. Programs run in an empty directory."""
    with Cluster(tmp_path, replicas=1) as cluster:
        monkeypatch.setenv("HEADWATER_NODES", cluster.rw)
        (tmp_path / "work").mkdir()
        monkeypatch.chdir(tmp_path / "work")
        yield cluster.rw


def python(*arguments):
    result = subprocess.run([sys.executable, "-I", *arguments], capture_output=True, text=True, timeout=100)
    assert (result.returncode, result.stderr) == (0, "")
    return result.stdout.splitlines()


def source_of(page):
    return "".join(re.findall(r"^```python\n(.*?)^```", page.read_text(), re.DOTALL | re.MULTILINE))


def assert_prints_its_comments(page, node):
    source = source_of(page)
    expected = re.findall(r"print\(.*\)  # (.*)", source)
    assert expected
    assert python("-c", source.replace("127.0.0.1:7600", node)) == expected


def test_the_readme_runs(manual, node):
    with Client.connect(node) as client:
        client.append("orders", b"one")
        client.append("orders", b"two")
    assert_prints_its_comments(manual / "README.md", node)


@pytest.mark.parametrize("page", ["docs/guides/python.md", "docs/guides/views.md", "client/python/README.md"])
def test_the_guide_runs(manual, node, page):
    assert_prints_its_comments(manual / page, node)


def test_the_quickstart_runs(manual, node):
    page = (manual / "docs/guides/quickstart.md").read_text()
    commands = re.findall(r"^python3 (\S+) (.*?)(?: +# ends with (.*))?$", page, re.MULTILINE)
    assert any(last_line for _, _, last_line in commands)
    for script, arguments, last_line in commands:
        assert python(manual / script, *arguments.split())[-1:] == last_line.splitlines()


def test_the_eventsourcing_view_records_each_notification_once(manual, cluster, prefix):
    names = {}
    exec(source_of(manual / "docs/guides/eventsourcing.md"), names)
    with shop(cluster, prefix) as factory:
        view = factory.tracking_recorder(names["OrdersByCustomer"])
        view.add("ann", b"order 1", Tracking("orders", 1))
        with pytest.raises(IntegrityError):
            view.add("ann", b"order 1", Tracking("orders", 1))
        entries = view.datastore.client.scan(view.view_prefix + "ann")
        assert [entry.data for entry in entries] == [b"order 1"]


def test_the_sign_up_service_keeps_addresses_unique(manual, node):
    def request(method, path, key):
        connection = HTTPConnection(*listener.getsockname(), timeout=60)
        connection.request(method, path, headers={"Idempotency-Key": key})
        with connection.getresponse() as response:
            return response.status, json.loads(response.read() or "null")

    with socket.create_server(("127.0.0.1", 0)) as listener:
        command = [sys.executable, "-B", "-m", "uvicorn", "--fd", str(listener.fileno()), "signup:app"]
        environment = os.environ | {"PYTHONPATH": str(manual / "client/python/examples")}
        with subprocess.Popen(command, env=environment, pass_fds=[listener.fileno()]) as server:
            try:
                for _ in range(2):
                    assert request("PUT", "/users/ann?email=a@example.com", "1") == (201, None)
                assert request("PUT", "/users/bob?email=a@example.com", "2")[0] == 409
                assert request("PUT", "/users/ann?email=b@example.com", "3")[0] == 409
                assert request("GET", "/users?email=a@example.com", "4") == (200, ["ann"])
                assert request("DELETE", "/users/ann", "5") == (204, None)
                assert request("DELETE", "/users/bob", "6")[0] == 404
                assert request("GET", "/users?email=a@example.com", "7") == (200, [])
            finally:
                server.kill()
