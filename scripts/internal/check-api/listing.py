"""The text form of a public API, and the comparison of two APIs. Nothing here depends on the toolchain.

An unindented line names an item. Each indented line below it is one fact on which a program can depend:

    protocol::Epoch
      struct
      also client::Epoch            another public path of the item
      is Clone Send                 one fact for each trait
      const fn get(Self) -> u64     `const` and `provided` add a fact to that of the plain function
"""

import re
from collections import defaultdict
from collections.abc import Iterable, Mapping
from dataclasses import dataclass
from typing import NamedTuple

PATH = re.compile(r"\w+(?:::\w+)+")
QUALIFIER = re.compile(r"^(?:provided |const (?=(?:async |unsafe )*fn ))")
MEMBER = re.compile(r"\b(?:fn|field|variant|const|type) ([\w.]+)")


class Fact(NamedTuple):
    item: str
    text: str

    def member(self) -> str | None:
        """The name of the function, field, variant, constant or type that the fact is about."""
        found = MEMBER.search(QUALIFIER.sub("", self.text))
        return found[1] if found else None


def expand(item: str, line: str) -> set[Fact]:
    """The facts that one indented line states."""
    if line.startswith("is "):
        return {Fact(item, f"is {trait}") for trait in line.split()[1:]}
    return {Fact(item, line), Fact(item, QUALIFIER.sub("", line))}


def parse(text: str) -> set[Fact]:
    facts: set[Fact] = set()
    item = ""
    for line in text.splitlines():
        if not line.strip() or line.lstrip().startswith("#"):
            continue
        if line.startswith(" "):
            facts |= expand(item, line.strip())
        else:
            item = line
    return facts


def render(facts: Iterable[Fact]) -> str:
    items: dict[str, set[str]] = defaultdict(set)
    for fact in facts:
        items[fact.item].add(fact.text)
    lines = []
    for item, texts in sorted(items.items()):
        traits = {text for text in texts if text.startswith("is ")}
        implied = {QUALIFIER.sub("", text) for text in texts if QUALIFIER.match(text)}
        shown = texts - traits - implied
        if traits:
            shown.add("is " + " ".join(sorted(text.removeprefix("is ") for text in traits)))
        lines.append(item)
        lines += [f"  {text}" for text in sorted(shown, key=lambda text: (Fact(item, text).member() or "", text))]
    return "".join(f"{line}\n" for line in lines)


@dataclass(frozen=True)
class Api:
    facts: set[Fact]
    # For each path of an item, the one by which `facts` name it.
    names: Mapping[str, str]

    def translate(self, fact: Fact) -> Fact:
        """Restates a fact of another version in this one's names, so that moving an item changes nothing."""

        def rename(text: str) -> str:
            return PATH.sub(lambda path: self.names.get(path[0], path[0]), text)

        return Fact(rename(fact.item), fact.text if fact.text.startswith("also ") else rename(fact.text))

    def has(self, fact: Fact) -> bool:
        fact = self.translate(fact)
        return fact in self.facts or fact.text == f"also {fact.item}"


@dataclass(frozen=True)
class Difference:
    # Released facts that no longer hold, as the release states them.
    lost: set[Fact]
    # New facts that break an exhaustive pattern, a struct literal or a trait implementation.
    breaking: set[Fact]
    added: set[Fact]


def compare(released: set[Fact], exceptions: set[Fact], current: Api) -> Difference:
    known = {current.translate(fact) for fact in released | exceptions}
    # The path that heads a released item can be one of its other paths now.
    known |= {Fact(current.translate(fact).item, f"also {fact.item}") for fact in released}
    members = {(fact.item, fact.member()) for fact in known}
    traits = {fact.item for fact in known if re.match(r"(unsafe )?trait\b", fact.text)}

    def is_breaking(fact: Fact) -> bool:
        member = fact.member()
        if member is None or (fact.item, member) in members or fact.text.startswith(("impl", "provided ")):
            return False
        if fact.item in traits:
            return Fact(fact.item, f"provided {fact.text}") not in current.facts
        is_part = fact.text.startswith(("field ", "variant ")) and "." not in member
        return is_part and Fact(fact.item, "exhaustive") in known

    new = current.facts - known
    breaking = set(filter(is_breaking, new))
    # Which auto traits a type has can depend on the standard library, so gaining a trait needs no record.
    added = {fact for fact in new - breaking if not fact.text.startswith("is ")}
    return Difference({fact for fact in released - exceptions if not current.has(fact)}, breaking, added)
