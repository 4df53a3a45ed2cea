"""Runs the Python parts of the README and the quickstart. The `manual` tests of the cluster suite run the rest."""

import re
import subprocess
import sys
from pathlib import Path

from headwater import Client

ROOT = Path(__file__).parents[3]


def python(*arguments):
    return subprocess.check_output([sys.executable, "-I", *arguments], text=True).splitlines()


def test_the_readme_runs(own_cluster):
    with Client.connect(own_cluster.rw) as client:
        client.append("orders", b"one")
        client.append("orders", b"two")
    [source] = re.findall(r"^```python\n(.*?)^```", (ROOT / "README.md").read_text(), re.DOTALL | re.MULTILINE)
    [expected] = re.findall(r"print\(.*\)  # (.*)", source)
    assert python("-c", source.replace("127.0.0.1:7600", own_cluster.rw)) == [expected]


def test_the_quickstart_runs(own_cluster, tmp_path, monkeypatch):
    monkeypatch.setenv("HEADWATER_NODES", own_cluster.rw)
    monkeypatch.chdir(tmp_path)
    page = (ROOT / "docs/guides/quickstart.md").read_text()
    commands = re.findall(r"^python3 (\S+) (.*?)(?: +# ends with (.*))?$", page, re.MULTILINE)
    assert any(last_line for _, _, last_line in commands)
    for script, arguments, last_line in commands:
        assert python(ROOT / script, *arguments.split())[-1:] == last_line.splitlines()
