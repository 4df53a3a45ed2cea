//! Extracts the Rust code of the released manual, which `src/bin/released-program.rs` includes.

use std::error::Error;
use std::path::Path;
use std::process::Command;
use std::{env, fs};

const MANUAL: &str = "fixtures/manual-db3af3b2.tar.gz";

/// The Rust blocks of each page become the files `NAME-1.rs`, `NAME-2.rs` and so on.
const PAGES: [(&str, &str); 4] = [
    ("readme", "README.md"),
    ("rust-client", "docs/guides/rust-client.md"),
    ("embedded", "docs/guides/embedded.md"),
    ("views", "docs/guides/views.md"),
];
const EXAMPLES: [&str; 2] = ["commit.rs", "leader_election.rs"];

fn read_released(file: &str) -> Result<String, Box<dyn Error>> {
    let output = Command::new("tar").args(["-xzOf", MANUAL, file]).output()?;
    if !output.status.success() {
        return Err(format!("cannot read {file} from {MANUAL}: {}", output.stderr.escape_ascii()).into());
    }
    Ok(String::from_utf8(output.stdout)?)
}

fn main() -> Result<(), Box<dyn Error>> {
    println!("cargo::rerun-if-changed={MANUAL}");
    let out_dir = env::var("OUT_DIR")?;
    let out_dir = Path::new(&out_dir);
    for (name, page) in PAGES {
        let markdown = read_released(page)?;
        for (number, rest) in markdown.split("```rust").enumerate().skip(1) {
            let code = rest.lines().skip(1).take_while(|line| *line != "```");
            fs::write(out_dir.join(format!("{name}-{number}.rs")), Vec::from_iter(code).join("\n"))?;
        }
    }
    for name in EXAMPLES {
        // An included file cannot have inner attributes, so its overview becomes a plain comment.
        let code = read_released(&format!("client/examples/{name}"))?.replace("//!", "//");
        fs::write(out_dir.join(name), code)?;
    }
    Ok(())
}
