"""Finds the items in a workspace's rustdoc JSON, and every path by which a program can name them."""

import json
from collections.abc import Iterator
from dataclasses import dataclass
from itertools import groupby
from pathlib import Path

from syntax import Json, UnsupportedError, tagged

# Before you add a version, read its changes in the changelog of the crate `rustdoc-types`.
FORMAT_VERSIONS = {61}
STANDARD_CRATES = {"std", "core", "alloc"}


class Crate:
    def __init__(self, file: Path) -> None:
        document = json.loads(file.read_bytes())
        version = document.get("format_version")
        if version not in FORMAT_VERSIONS:
            raise UnsupportedError(
                f"this toolchain writes rustdoc JSON of format {version}. Use Rust 1.100, or add the format to "
                f"FORMAT_VERSIONS in {__file__}. The listings must not change."
            )
        self.name = file.stem
        self.index: dict[str, Json] = document["index"]
        self.paths: dict[str, Json] = document["paths"]
        self.root = Item(self, document["root"])


@dataclass(frozen=True)
class Item:
    """An item as one crate refers to it. Only its defining crate has its `json`."""

    crate: Crate
    id: int

    @property
    def json(self) -> Json:
        return self.crate.index[str(self.id)]

    @property
    def is_local(self) -> bool:
        return str(self.id) in self.crate.index and self.json["crate_id"] == 0

    @property
    def kind(self) -> str:
        return tagged(self.json["inner"])[0]

    @property
    def inner(self) -> Json:
        return tagged(self.json["inner"])[1]

    @property
    def definition(self) -> tuple[str, ...]:
        """Its kind and the path of its definition, which are the same in every crate."""
        summary = self.crate.paths[str(self.id)]
        return (summary["kind"], *summary["path"])


def short(crate: str) -> str:
    return crate.removeprefix("headwater_")


def foreign_name(item: Item) -> str:
    """The standard library's private modules change between toolchains, so names leave them out."""
    _, *path = item.definition
    if path[0] in STANDARD_CRATES:
        return f"{path[1]}::{path[-1]}" if path[1] in ("io", "fmt") else path[-1]
    return "::".join(part for part, _ in groupby(path))


class Workspace:
    def __init__(self, directory: Path) -> None:
        self.crates = [Crate(file) for file in sorted(directory.glob("*.json"))]
        if not self.crates:
            raise UnsupportedError(f"rustdoc has written no JSON to {directory}")
        items = [Item(crate, int(id)) for crate in self.crates for id in crate.paths]
        self.definitions = {item.definition: item for item in items if item.is_local}
        # Those through a hidden module named `internal` do not count.
        self.paths: dict[Item, set[str]] = {}
        for crate in self.crates:
            self.visit(crate.root, short(crate.name), parents=())

    def resolve(self, item: Item) -> Item:
        """The item in its defining crate. A plain alias of a struct with named fields serves as a re-export."""
        if not item.is_local:
            item = self.definitions.get(item.definition, item)
        if item.is_local and item.kind == "type_alias" and not item.inner["generics"]["params"]:
            path = item.inner["type"].get("resolved_path")
            if path and not path["args"]:
                target = self.resolve(Item(item.crate, path["id"]))
                if target.is_local and target.kind == "struct" and "plain" in target.inner["kind"]:
                    return target
        return item

    def children(self, parent: Item) -> Iterator[tuple[str, Item]]:
        """The names that a module exports, or that a glob import takes from an enum."""
        for id in parent.inner["variants" if parent.kind == "enum" else "items"]:
            child = Item(parent.crate, id)
            if child.kind != "use":
                if child.json["name"]:
                    yield child.json["name"], self.resolve(child)
                continue
            target = self.resolve(Item(parent.crate, child.inner["id"]))
            if not child.inner["is_glob"]:
                yield child.inner["name"], target
            elif target.is_local:
                yield from self.children(target)
            else:
                raise UnsupportedError(f"cannot follow `pub use {child.inner['source']}::*`; name the items")

    def visit(self, item: Item, path: str, parents: tuple[Item, ...]) -> None:
        is_module = item.is_local and item.kind == "module"
        if is_module and path.endswith("::internal") and {"other": "#[doc(hidden)]"} in item.json["attrs"]:
            return
        self.paths.setdefault(item, set()).add(path)
        if is_module and item not in parents:
            for name, child in self.children(item):
                self.visit(child, f"{path}::{name}", (*parents, item))

    def name(self, item: Item) -> str:
        """Its shortest path, if possible in its own crate. A signature can also mention an item that has no path."""
        home = short(item.crate.name)
        paths = self.paths.get(item) or {f"{home}::_::{item.definition[-1]}"}
        return min(paths, key=lambda path: (path.split("::")[0] != home, path.count("::"), path))
