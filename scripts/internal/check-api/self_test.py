"""Makes each kind of change to two small crates, and checks the verdict of main.py."""

import json
import subprocess
import sys
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import NamedTuple

HERE = Path(__file__).parent


class Change(NamedTuple):
    before: str
    after: str
    # Part of the report, or nothing if the change is compatible and adds no public item.
    report: str = ""


# The crate `upper` re-exports from `lower`, which has these items.
BREAKS = [
    Change("pub fn removed() {}", "", "lower::removed\n  - the item is no longer public"),
    Change("#[doc(hidden)] pub fn hidden() {}", "", "lower::hidden\n  - the item is no longer public"),
    Change("pub mod old { pub struct M; }", "pub mod old {} pub struct M;", "lower::old::M\n  - the item is no longer"),
    Change("pub fn typed(_: u32) {}", "pub fn typed(_: u64) {}", "  - fn _(u32)\n  + fn _(u64)"),
    Change("pub const fn constant() {}", "pub fn constant() {}", "lower::constant\n  - const fn _()"),
    Change("pub fn bound<T>(_: T) {}", "pub fn bound<T: Send>(_: T) {}", "  + fn _<T: Send>(T)"),
    Change("pub struct A; impl A { pub fn m(&self) {} }", "pub struct A;", "lower::A\n  - fn m(&self)"),
    Change("pub struct B { pub f: u32 }", "pub struct B { pub f: i32 }", "  - field f: u32\n  + field f: i32"),
    Change("#[derive(Clone)] pub struct C;", "pub struct C;", "lower::C\n  - is Clone"),
    Change("pub struct D(u8);", "pub struct D(*const u8);", "lower::D\n  - is Send Sync"),
    Change("pub struct E { pub a: u8 }", "pub struct E { pub a: u8, pub b: u8 }", "lower::E\n  field b: u8"),
    Change("pub struct F { pub a: u8 }", "pub struct F { pub a: u8, b: u8 }", "lower::F\n  - exhaustive"),
    Change("pub enum G { A }", "pub enum G { A, B }", "lower::G\n  variant B = 1"),
    Change("pub enum H { A }", "#[non_exhaustive] pub enum H { A }", "lower::H\n  - exhaustive"),
    Change("pub enum I { A { a: u8 } }", "pub enum I { A { a: u8, b: u8 } }", "  - variant A { a: u8 }"),
    Change("pub trait J {}", "pub trait J { fn m(&self); }", "lower::J\n  fn m(&self)"),
    Change("pub trait K { fn m(&self) {} }", "pub trait K { fn m(&self); }", "lower::K\n  - provided fn m(&self)"),
    Change("pub trait L {} impl L for u8 {}", "pub trait L {}", "lower::L\n  - impl lower::L for u8"),
]
COMPATIBLE = [
    Change("", "#[doc(hidden)] pub mod internal { pub struct Unlisted; }"),
    Change("pub fn renames(a: u8) {}", "#[deprecated] pub fn renames(b: u8) {}"),
    Change("pub struct N(u8);", "#[derive(Clone)] pub struct N(u16);"),
    Change("pub struct Shared;", "mod private { pub struct Shared; } pub use private::*;"),
    Change("", "pub fn added() {}", "lower::added\n  fn _()"),
    Change("pub trait O {}", "pub trait O { fn m(&self) {} }", "lower::O\n  provided fn m(&self)"),
    Change("#[non_exhaustive] pub enum Q { A }", "#[non_exhaustive] pub enum Q { A, B }", "lower::Q\n  variant B = 1"),
    Change(
        "pub mod was { pub struct R { r: u8 } } pub fn takes(_: was::R) {}",
        "pub struct S { r: u8 } pub mod was { pub type R = crate::S; } pub fn takes(_: S) {}",
    ),
    Change("", "pub struct Moved;"),
]
UPPER = "pub use lower::Shared; pub struct Moved; pub fn takes(_: Moved) {}"
UPPER_AFTER_MOVE = "pub use lower::{Moved, Shared}; pub fn takes(_: Moved) {}"


def document(directory: Path, lower: list[str], upper: str) -> Path:
    directory.mkdir()
    (directory / "lower.rs").write_text("\n".join(lower))
    (directory / "upper.rs").write_text(upper)
    commands: list[list[str | Path]] = [
        ["rustc", "lower.rs", "--emit=metadata", "-Awarnings"],
        [HERE / "rustdoc", "lower.rs"],
        [HERE / "rustdoc", "upper.rs", "--extern=lower=liblower.rmeta"],
    ]
    for command in commands:
        subprocess.run([*command, "--edition=2024", "--crate-type=lib"], cwd=directory, check=True)
    return directory / "doc"


def expect(listings: Path, documents: Path, arguments: list[str], reports: list[str]) -> None:
    """The check must fail with all these reports, or pass if there are none."""
    command = [sys.executable, "-B", str(HERE / "main.py"), str(listings), str(documents), *arguments]
    result = subprocess.run(command, capture_output=True, text=True, check=False)
    missing = [report for report in reports if report not in result.stderr]
    if missing or bool(result.returncode) != bool(reports):
        sys.exit(f"{result.stderr}\ncheck-api: the self-test failed with {arguments}; missing reports: {missing}")


def run(root: Path) -> None:
    (root / "exceptions.txt").touch()
    (root / "unreleased.txt").touch()
    unbroken = [change.before for change in BREAKS]
    released = document(root / "release", unbroken + [change.before for change in COMPATIBLE], UPPER)
    expect(root, released, ["--release", "test"], [])

    broken = document(root / "broken", [change.after for change in BREAKS + COMPATIBLE], "")
    lost_export = "  - also upper::Shared"
    for arguments in ([], ["--update"], ["--release", "test"]):
        expect(root, broken, arguments, [lost_export, *(change.report for change in BREAKS)])
    expect(root, broken, ["upper"], [lost_export])

    grown = document(root / "grown", unbroken + [change.after for change in COMPATIBLE], UPPER_AFTER_MOVE)
    expect(root, grown, [], ["These public items are new", *(change.report for change in COMPATIBLE)])
    expect(root, grown, ["--update"], [])
    expect(root, grown, [], [])
    if "Unlisted" in (root / "unreleased.txt").read_text():
        sys.exit("check-api: the self-test failed: an internal item is listed")
    expect(root, released, [], ["No release has them"])

    (released / "lower.json").write_text(json.dumps({"format_version": 0}))
    expect(root, released, [], ["rustdoc JSON of format 0"])


if __name__ == "__main__":
    with TemporaryDirectory() as temporary:
        run(Path(temporary))
