//! The Rust client's README repeats code from its guide, whose examples are doctests of `headwater-client`.

use headwater_tests::manual::blocks;

use super::read;

#[test]
fn its_code_is_the_guides() {
    let guide = blocks(&read("docs/guides/rust-client.md"));
    let readme = blocks(&read("client/README.md"));
    assert!(readme.iter().any(|(language, _)| language.starts_with("rust")), "the README has no example");
    for block in readme {
        assert!(guide.contains(&block), "docs/guides/rust-client.md lacks this block:\n{}", block.1);
    }
}
