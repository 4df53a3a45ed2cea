"""The asyncio API as frameworks and mocks see it."""

import ast
import asyncio
import inspect
from pathlib import Path
from unittest.mock import create_autospec

import pytest

import headwater as hw


@pytest.mark.parametrize("owner", [hw.AsyncClient, hw.AsyncStream, hw.Client, hw.Stream])
def test_coroutine_functions_are_those_of_the_stubs(owner):
    stubs = ast.parse(Path(hw.__file__).with_name("_native.pyi").read_text())
    [stub] = [node for node in stubs.body if getattr(node, "name", None) == owner.__name__]
    declared = {node.name for node in stub.body if isinstance(node, ast.AsyncFunctionDef) and node.name[0] != "_"}
    assert {name for name, _ in inspect.getmembers(owner, inspect.iscoroutinefunction)} == declared


def test_a_mock_can_be_awaited():
    mock = create_autospec(hw.AsyncClient, instance=True)
    asyncio.run(mock.head("a"))
    mock.head.assert_awaited_once_with("a")


def test_a_method_reads_its_arguments_when_it_is_called(cluster, prefix):
    client, data = asyncio.run(hw.AsyncClient.connect(cluster.nodes, timeout=30)), bytearray(b"first")
    assert inspect.iscoroutinefunction(client.append)
    append = client.append(prefix, data)
    data[:] = b"later"
    asyncio.run(append)
    assert asyncio.run(client.head(prefix)).data == b"first"
