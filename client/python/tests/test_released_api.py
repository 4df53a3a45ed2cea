"""What released_api.txt pins must keep working. When this fails, fix the package instead of the pin."""

from collections.abc import Callable
from inspect import Parameter, signature
from pathlib import Path
from pkgutil import resolve_name
from types import ModuleType

import pytest

POSITIONAL = (Parameter.POSITIONAL_ONLY, Parameter.POSITIONAL_OR_KEYWORD)
VARIADIC = (Parameter.VAR_POSITIONAL, Parameter.VAR_KEYWORD)


def function(parameters: str) -> Callable[..., None]:
    return eval(f"lambda {parameters}: None")


def accepts(current: Callable[..., object], released: Callable[..., object]) -> bool:
    """Whether every call of `released` means the same to `current`."""
    old, new = signature(released).parameters, signature(current).parameters
    old_order, new_order = ([name for name, p in each.items() if p.kind in POSITIONAL] for each in (old, new))

    def is_kept(parameter: Parameter) -> bool:
        now = new.get(parameter.name)
        if now is None or now.kind not in (parameter.kind, Parameter.POSITIONAL_OR_KEYWORD):
            return False
        return parameter.default in (Parameter.empty, now.default)

    added = [parameter for name, parameter in new.items() if name not in old]
    return (
        new_order[: len(old_order)] == old_order
        and all(map(is_kept, old.values()))
        and all(parameter.default is not Parameter.empty or parameter.kind in VARIADIC for parameter in added)
    )


def holds(pin: str) -> bool:
    name, _, base = pin.partition(" < ")
    name, is_callable, parameters = name.removesuffix(")").partition("(")
    path, _, member = name.rpartition(".")
    try:
        owner = resolve_name(path)
    except (AttributeError, ImportError):
        return False
    if isinstance(owner, ModuleType) and member not in owner.__all__:
        return False
    if not hasattr(owner, member):
        # The attributes of exceptions exist only on instances.
        annotated = any(member in getattr(cls, "__annotations__", ()) for cls in getattr(owner, "__mro__", ()))
        return annotated and not is_callable
    value = getattr(owner, member)
    if base:
        return issubclass(value, resolve_name(base))
    return not is_callable or accepts(value, function(parameters))


def test_every_released_name_and_parameter_remains() -> None:
    lines = Path(__file__).with_name("released_api.txt").read_text().splitlines()
    pins = [line for line in lines if line and not line.startswith("#")]
    assert pins
    assert [pin for pin in pins if not holds(pin)] == []


@pytest.mark.parametrize(
    ("parameters", "is_compatible"),
    [
        ("a, b=1, *, c=2", True),
        ("a, b=1, new=0, *, c=2, newer=0", True),
        ("a=0, b=1, c=2, **more", True),
        ("a, b=1", False),
        ("a, renamed=1, *, c=2", False),
        ("a, new=0, b=1, *, c=2", False),
        ("a, *, b=1, c=2", False),
        ("a, /, b=1, *, c=2", False),
        ("a, b, *, c=2", False),
        ("a, b=0, *, c=2", False),
        ("a, b=1, *, c=2, required", False),
    ],
)
def test_parameters_may_only_be_added(parameters: str, is_compatible: bool) -> None:
    assert accepts(function(parameters), function("a, b=1, *, c=2")) == is_compatible
