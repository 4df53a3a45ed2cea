"""Compares rustdoc JSON with the listings of the public API. Run it through scripts/check-api."""

import argparse
import sys
from collections.abc import Iterable
from pathlib import Path

from describe import describe
from listing import Api, Difference, Fact, compare, parse, render
from syntax import UnsupportedError
from workspace import short

RELEASED_HEADER = "# The public API of release {}. Do not edit it; see docs/internals/testing.md.\n"
UNRELEASED_HEADER = "# What the next release adds to the public API. `scripts/check-api --update` writes this file.\n"

LOST = """Programs of a release can depend on these lines, which no longer hold.
Restore each one: keep the old path with `pub use`, and the old signature as a deprecated forwarder in the crate's
compat.rs. If no program can notice the change, copy the item's line and the `-` line without its sign to
{listings}/exceptions.txt, below a comment that says why."""
BREAKING = """These additions break released programs' struct literals, matches or trait implementations.
Put the field or variant in a new type, or give the trait's item a default."""
UNLISTED = """These public items are new, and the next release would have to keep them forever.
If only Headwater's own crates need one, make it `pub(crate)`, or export it only from the crate's
`#[doc(hidden)] pub mod internal`; a method can become a function there. If it is meant to be public, run
`scripts/check-api --update` and commit {listings}/unreleased.txt."""
STALE = """{listings}/unreleased.txt has these lines, which no longer hold. No release has them, so run
`scripts/check-api --update` and commit the file."""


def crate_of(path: str) -> str:
    return path.split("::")[0]


def lost_report(lost: set[Fact], difference: Difference, current: Api) -> str:
    """Shows each lost line, and the new line for the same member, if there is one."""
    lines = []
    for item in sorted({fact.item for fact in lost}):
        if item not in current.names:
            lines.append(f"{item}\n  - the item is no longer public at this path\n")
            continue
        facts = {fact for fact in lost if fact.item == item}
        members = {fact.member() for fact in facts}
        name = current.names.get(item, item)
        successors = {fact for fact in difference.added if fact.item == name and fact.member() in members}
        lines.append(render(facts).replace("\n  ", "\n  - "))
        lines += [f"  + {line.strip()}\n" for line in render(successors).splitlines()[1:]]
    return "".join(lines)


class Listings:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.released = {fact for file in directory.glob("released/*.txt") for fact in parse(file.read_text())}
        self.exceptions = parse((directory / "exceptions.txt").read_text())
        self.unreleased = parse((directory / "unreleased.txt").read_text())

    def problems(self, current: Api, crates: set[str], checks_unreleased: bool) -> list[str]:
        # An item belongs to every crate that exports it, or did so in a release.
        exports = [fact for fact in self.released | current.facts if fact.text.startswith("also ")]
        exported = {fact.item for fact in exports if crate_of(fact.text.removeprefix("also ")) in crates}

        def selected(facts: Iterable[Fact]) -> set[Fact]:
            return {fact for fact in facts if not crates or crate_of(fact.item) in crates or fact.item in exported}

        difference = compare(self.released, self.exceptions, current)
        reports = {
            LOST: lost_report(selected(difference.lost), difference, current),
            BREAKING: render(selected(difference.breaking)),
        }
        if checks_unreleased:
            changed = {(current.translate(fact).item, fact.member()) for fact in difference.lost}
            unlisted = {
                fact for fact in difference.added - self.unreleased if (fact.item, fact.member()) not in changed
            }
            reports[UNLISTED] = render(selected(unlisted))
            reports[STALE] = render(selected(self.unreleased - difference.added))
        return [f"{report}\n{advice.format(listings=self.directory)}\n" for advice, report in reports.items() if report]

    def update(self, current: Api) -> None:
        added = compare(self.released, self.exceptions, current).added
        (self.directory / "unreleased.txt").write_text(UNRELEASED_HEADER + render(added))

    def record(self, release: Api, commit: str) -> None:
        for file in self.directory.glob("released/*.txt"):
            file.unlink()
        (self.directory / "released").mkdir(exist_ok=True)
        for crate in {crate_of(fact.item) for fact in release.facts}:
            listing = render(fact for fact in release.facts if crate_of(fact.item) == crate)
            (self.directory / "released" / f"{crate}.txt").write_text(RELEASED_HEADER.format(commit) + listing)
        (self.directory / "unreleased.txt").write_text(UNRELEASED_HEADER)


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__)
    parser.add_argument("listings", type=Path)
    parser.add_argument("json", type=Path)
    parser.add_argument("packages", nargs="*")
    parser.add_argument("--update", action="store_true")
    parser.add_argument("--release", metavar="COMMIT")
    arguments = parser.parse_args()
    listings = Listings(arguments.listings)
    if not listings.released and not arguments.release:
        sys.exit(f"check-api: {arguments.listings}/released has no listings; restore them from git")
    try:
        current = describe(arguments.json)
    except UnsupportedError as error:
        sys.exit(f"check-api: {error}")
    crates = {short(package.replace("-", "_")) for package in arguments.packages}
    if unknown := crates - {fact.item for fact in listings.released | current.facts}:
        sys.exit(f"check-api: the workspace has no such library: {', '.join(sorted(unknown))}")

    # A listing is written only if no released line is lost.
    if problems := listings.problems(current, crates, checks_unreleased=not (arguments.update or arguments.release)):
        sys.exit("\n".join([*problems, "check-api: failed. Paths omit the prefix `headwater_`."]))
    if arguments.release:
        listings.record(current, arguments.release)
    elif arguments.update:
        listings.update(current)
    print("The public API keeps all that was released, and matches its listings.")


if __name__ == "__main__":
    main()
