"""Runs a small version of benches/signup_load.py, and so examples/signup.py."""

import runpy
from pathlib import Path

import pytest


@pytest.mark.timeout(300)
def test_three_workers_serve_through_a_failover_and_an_erasure(tmp_path):
    benchmark = runpy.run_path(str(Path(__file__).parents[1] / "benches/signup_load.py"))
    results = benchmark["run"](tmp_path, users=2000, sign_ups=30)
    assert results.failures == []
    # A client needs at most a socket and a connection with two files in each worker. A worker needs a few of its own.
    assert max(usage.descriptors for usage in results.usage.values()) < 3 * 150 + 3 * 60
