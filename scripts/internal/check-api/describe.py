"""States the facts of a workspace's public API."""

import re
from collections.abc import Iterator
from pathlib import Path

from listing import PATH, Api, Fact, expand
from syntax import Json, Syntax, UnsupportedError, tagged
from workspace import Item, Workspace, foreign_name

AUTO_TRAITS = {"Send", "Sync", "Unpin", "UnwindSafe", "RefUnwindSafe"}
# Programs cannot use these as bounds, and the compiler decides which of them it derives.
IGNORED_TRAITS = {"Drop", "StructuralPartialEq", "TrivialClone"}


def is_exhaustive(item: Item) -> bool:
    return "non_exhaustive" not in item.json["attrs"]


class Describer:
    """Writes the lines of one item."""

    def __init__(self, workspace: Workspace, item: Item) -> None:
        self.workspace = workspace
        self.item = item
        self.syntax = Syntax(self.name_of)
        # The workspace's items that the lines refer to, in order.
        self.mentioned: list[Item] = []

    def name_of(self, id: int) -> str:
        item = self.workspace.resolve(self.part(id))
        if not item.is_local:
            return foreign_name(item)
        self.mentioned.append(item)
        return self.workspace.name(item)

    def part(self, id: int) -> Item:
        return Item(self.item.crate, id)

    def lines(self) -> Iterator[str]:
        if not self.item.is_local:
            yield f"use {foreign_name(self.item)}"
            return
        inner = self.item.inner
        match self.item.kind:
            case "module" | "macro" | "proc_macro" | "variant" as kind:
                yield kind
            case "struct":
                yield from self.struct(inner)
            case "enum":
                yield from self.enum(inner)
            case "trait":
                yield from self.trait(inner)
            case "type_alias":
                yield f"type{self.syntax.generics(inner['generics'])} = {self.syntax.type(inner['type'])}"
            case "function":
                yield self.syntax.function("_", inner)
            case "constant" | "static" as kind:
                yield f"{kind}: {self.syntax.type(inner['type'])}"
            case kind:
                raise UnsupportedError(f"{self.item.json['name']} is of the unknown kind {kind}")

    def fields(self, kind: Json) -> tuple[dict[str, str], bool]:
        """The types of a struct's or variant's public fields, and whether it has no others."""
        shape, contents = tagged(kind)
        ids = contents if shape == "tuple" else contents["fields"] if contents else []
        has_private = None in ids if shape == "tuple" else bool(contents and contents["has_stripped_fields"])
        fields = [self.part(id) for id in ids if id is not None]
        return {field.json["name"]: self.syntax.type(field.inner) for field in fields}, not has_private

    def struct(self, struct: Json) -> Iterator[str]:
        yield f"struct{self.syntax.generics(struct['generics'])}"
        fields, is_public = self.fields(struct["kind"])
        if is_public and is_exhaustive(self.item):
            yield "exhaustive"
            if struct["kind"] == "unit":
                yield "unit"
        yield from (f"field {name}: {type}" for name, type in fields.items())

    def enum(self, enum: Json) -> Iterator[str]:
        yield f"enum{self.syntax.generics(enum['generics'])}"
        if is_exhaustive(self.item):
            yield "exhaustive"
        variants = [self.part(id) for id in enum["variants"]]
        can_be_cast = all(variant.inner["kind"] == "plain" for variant in variants)
        number = -1
        for variant in variants:
            name = variant.json["name"]
            fields, _ = self.fields(variant.inner["kind"])
            explicit = variant.inner["discriminant"]
            number = int(explicit["value"]) if explicit else number + 1
            if not is_exhaustive(variant):
                yield f"variant {name} {{ .. }}"
                yield from (f"field {name}.{field}: {type}" for field, type in fields.items())
            elif variant.inner["kind"] == "plain":
                yield f"variant {name} = {number}" if can_be_cast else f"variant {name}"
            elif "tuple" in variant.inner["kind"]:
                yield f"variant {name}({', '.join(fields.values())})"
            else:
                yield f"variant {name} {{ {', '.join(f'{field}: {fields[field]}' for field in sorted(fields))} }}"

    def trait(self, trait: Json) -> Iterator[str]:
        head = ("unsafe trait" if trait["is_unsafe"] else "trait") + self.syntax.parameters(trait["generics"])
        yield self.syntax.bounded(head, trait["bounds"]) + self.syntax.where(trait["generics"])
        if trait["is_dyn_compatible"]:
            yield "dyn-compatible"
        for member in map(self.part, trait["items"]):
            default = {"function": "has_body", "assoc_const": "value", "assoc_type": "type"}[member.kind]
            yield ("provided " if member.inner[default] else "") + self.member(member)

    def member(self, member: Item) -> str:
        name = member.json["name"]
        if member.kind == "function":
            return self.syntax.function(name, member.inner)
        if member.kind == "assoc_const":
            return f"const {name}: {self.syntax.type(member.inner['type'])}"
        declaration = self.syntax.bounded(f"type {name}", member.inner["bounds"])
        return declaration + (f" = {self.syntax.type(member.inner['type'])}" if member.inner["type"] else "")

    def implementation(self) -> Iterator[str]:
        """The lines of an `impl` block. They belong to the first item that they mention."""
        block = self.item.inner
        target = self.syntax.type(block["for"])
        trait = block["trait"] and self.syntax.path(block["trait"])
        members = [self.part(id) for id in block["items"]]
        if block["is_synthetic"] or block["is_negative"]:
            if trait in AUTO_TRAITS and not block["is_negative"]:
                yield f"is {trait}"
            return
        head = f"impl{self.syntax.parameters(block['generics'])} {f'{trait} for ' if trait else ''}{target}"
        head += self.syntax.where(block["generics"])
        is_plain = bool(PATH.fullmatch(target) and self.mentioned) and target == self.workspace.name(self.mentioned[0])
        if not trait:
            own_type = re.compile(rf"(?<![\w:]){re.escape(target)}(?![\w:<])")
            for member in members:
                yield own_type.sub("Self", self.member(member)) + ("" if is_plain else f" in {head}")
        elif trait not in IGNORED_TRAITS:
            types = [self.member(member) for member in members if member.kind == "assoc_type"]
            if is_plain and not types and " " not in trait:
                yield f"is {trait}"
            else:
                yield head + (f" {{ {'; '.join(sorted(types))} }}" if types else "")


def implementations(workspace: Workspace) -> Iterator[tuple[Item, str]]:
    """The lines of all `impl` blocks, each with the item that it belongs to."""
    for crate in workspace.crates:
        for item in (Item(crate, int(id)) for id in crate.index):
            if item.kind != "impl" or item.inner["blanket_impl"] or not (item.is_local or item.inner["is_synthetic"]):
                continue
            block = Describer(workspace, item)
            lines = list(block.implementation())
            # An internal trait, or a conversion from an internal type, is internal itself.
            is_public = not item.inner["trait"] or all(other in workspace.paths for other in block.mentioned)
            if is_public and block.mentioned:
                yield from ((block.mentioned[0], line) for line in lines)


def describe(directory: Path) -> Api:
    workspace = Workspace(directory)
    facts: set[Fact] = set()
    names: dict[str, str] = {}
    for item, paths in workspace.paths.items():
        name = workspace.name(item)
        for line in [*Describer(workspace, item).lines(), *(f"also {path}" for path in paths - {name})]:
            facts |= expand(name, line)
        names |= dict.fromkeys(paths, name)
    for item, line in implementations(workspace):
        if item in workspace.paths:
            facts |= expand(workspace.name(item), line)
    return Api(facts, names)
