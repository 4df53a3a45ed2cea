"""Writes the types and signatures of rustdoc's JSON in Rust's syntax, without the names of parameters."""

from collections.abc import Callable, Iterable
from typing import Any

Json = Any


class UnsupportedError(Exception):
    """Rustdoc has written something that this program cannot read."""


def tagged(value: Json) -> tuple[str, Json]:
    """The variant's name and contents, for an enum that Serde has written."""
    return (value, None) if isinstance(value, str) else next(iter(value.items()))


def angled(parts: Iterable[str]) -> str:
    text = ", ".join(parts)
    return f"<{text}>" if text else ""


class Syntax:
    def __init__(self, name_of: Callable[[int], str]) -> None:
        self.name_of = name_of

    def type(self, value: Json) -> str:
        match tagged(value):
            case "resolved_path", path:
                return self.path(path)
            case "generic" | "primitive", name:
                return str(name)
            case "tuple", parts:
                return f"({self.types(parts)}{',' if len(parts) == 1 else ''})"
            case "slice", element:
                return f"[{self.type(element)}]"
            case "array", array:
                return f"[{self.type(array['type'])}; {array['len']}]"
            case "borrowed_ref", reference:
                lifetime = "" if reference["lifetime"] in (None, "'_") else f"{reference['lifetime']} "
                return f"&{lifetime}{'mut ' if reference['is_mutable'] else ''}{self.type(reference['type'])}"
            case "raw_pointer", pointer:
                return f"*{'mut' if pointer['is_mutable'] else 'const'} {self.type(pointer['type'])}"
            case "impl_trait", bounds:
                return f"impl {self.bounds(bounds)}"
            case "dyn_trait", dynamic:
                parts = [self.path(bound["trait"]) for bound in dynamic["traits"]]
                return "dyn " + " + ".join(filter(None, [*parts, dynamic["lifetime"]]))
            case "function_pointer", function:
                return f"{'unsafe ' if function['header']['is_unsafe'] else ''}fn{self.signature(function['sig'])}"
            case "qualified_path", path:
                return f"<{self.type(path['self_type'])}>::{path['name']}{self.arguments(path['args'])}"
        raise UnsupportedError(f"unknown type {value}")

    def types(self, values: Iterable[Json]) -> str:
        return ", ".join(map(self.type, values))

    def path(self, path: Json) -> str:
        return self.name_of(path["id"]) + self.arguments(path["args"])

    def arguments(self, value: Json) -> str:
        if value is None:
            return ""
        match tagged(value):
            case "angle_bracketed", angle:
                parts = [*map(self.term, angle["args"]), *map(self.constraint, angle["constraints"])]
                return angled(part for part in parts if part != "'_")
            case "parenthesized", call:
                return f"({self.types(call['inputs'])}){self.output(call['output'])}"
        raise UnsupportedError(f"unknown arguments {value}")

    def term(self, value: Json) -> str:
        match tagged(value):
            case "type", inner:
                return self.type(inner)
            case "lifetime" | "param", name:
                return str(name)
            case "const" | "constant", constant:
                return str(constant["expr"])
        raise UnsupportedError(f"unknown argument {value}")

    def constraint(self, value: Json) -> str:
        kind, inner = tagged(value["binding"])
        return str(value["name"]) + (f" = {self.term(inner)}" if kind == "equality" else f": {self.bounds(inner)}")

    def bounds(self, values: Iterable[Json]) -> str:
        return " + ".join(map(self.bound, values))

    def bound(self, value: Json) -> str:
        match tagged(value):
            case "trait_bound", bound:
                return ("?" if bound["modifier"] == "maybe" else "") + self.path(bound["trait"])
            case "outlives", lifetime:
                return str(lifetime)
            case "use", captured:
                return f"use<{', '.join(map(self.term, captured))}>"
        raise UnsupportedError(f"unknown bound {value}")

    def bounded(self, name: str, bounds: Json) -> str:
        return f"{name}: {self.bounds(bounds)}" if bounds else name

    def parameters(self, generics: Json) -> str:
        parts = []
        for parameter in generics["params"]:
            name = parameter["name"]
            match tagged(parameter["kind"]):
                case "lifetime", lifetime:
                    parts.append(self.bounded(name, [{"outlives": other} for other in lifetime["outlives"]]))
                case "const", constant:
                    parts.append(f"const {name}: {self.type(constant['type'])}")
                case "type", kind if not kind["is_synthetic"]:
                    default = f" = {self.type(kind['default'])}" if kind["default"] else ""
                    parts.append(self.bounded(name, kind["bounds"]) + default)
        return angled(parts)

    def where(self, generics: Json) -> str:
        parts = []
        for predicate in generics["where_predicates"]:
            match tagged(predicate):
                case "bound_predicate", bound:
                    parts.append(self.bounded(self.type(bound["type"]), bound["bounds"]))
                case "lifetime_predicate", bound:
                    parts.append(f"{bound['lifetime']}: {' + '.join(bound['outlives'])}")
                case _:
                    raise UnsupportedError(f"unknown predicate {predicate}")
        return f" where {', '.join(parts)}" if parts else ""

    def generics(self, generics: Json) -> str:
        return self.parameters(generics) + self.where(generics)

    def output(self, value: Json) -> str:
        return f" -> {self.type(value)}" if value else ""

    def signature(self, signature: Json) -> str:
        inputs = [("self: " if name == "self" else "") + self.type(value) for name, value in signature["inputs"]]
        text = ", ".join(inputs)
        for receiver in ("", "&", "&mut "):
            text = text.replace(f"self: {receiver}Self", f"{receiver}self")
        return f"({text}){self.output(signature['output'])}"

    def function(self, name: str, function: Json) -> str:
        qualifiers = "".join(f"{word} " for word in ("const", "async", "unsafe") if function["header"][f"is_{word}"])
        generics = function["generics"]
        return (
            f"{qualifiers}fn {name}{self.parameters(generics)}{self.signature(function['sig'])}{self.where(generics)}"
        )
