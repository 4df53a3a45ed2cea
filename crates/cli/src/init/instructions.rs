//! What the operator does after `init`.

use std::fmt;
use std::path::Path;

use serde::Serialize;

use super::host::Host;
use super::layout::{CLIENT, CLIENT_SETTINGS, KnownHost};

#[derive(Serialize)]
pub(super) struct Instructions {
    dir: String,
    /// Shell commands, to run in this order.
    commands: Vec<String>,
    pub(super) notes: Vec<String>,
}

impl Instructions {
    pub(super) fn to_install(dir: &Path, hosts: &[Host]) -> Instructions {
        let steps = hosts.iter().flat_map(|host| deliver(&dir.join(host.directory()), host, "--move"));
        let mut instructions = Instructions::new(dir, steps.collect());
        instructions.notes.push(format!(
            "{} holds the key of the certificate authority. Keep it private, and copy to a host only its own directory.",
            dir.display()
        ));
        instructions
    }

    pub(super) fn to_renew(dir: &Path, hosts: &[KnownHost]) -> Instructions {
        let steps = hosts.iter().flat_map(|known| deliver(&known.dir, &known.host, "--renew --move"));
        let mut instructions = Instructions::new(dir, steps.collect());
        instructions.notes.push("The nodes load the new certificates without a restart.".into());
        instructions
    }

    fn new(dir: &Path, mut commands: Vec<String>) -> Instructions {
        let settings = quoted(&dir.join(CLIENT).join(CLIENT_SETTINGS));
        commands.push(format!("headwater --config {settings} status --wait 1m"));
        Instructions { dir: dir.display().to_string(), commands, notes: Vec::new() }
    }
}

impl fmt::Display for Instructions {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        writeln!(f, "Wrote the files in {}. With the package installed on each host, run:\n", self.dir)?;
        self.commands.iter().try_for_each(|command| writeln!(f, "  {command}"))?;
        writeln!(f)?;
        self.notes.iter().try_for_each(|note| writeln!(f, "{note}"))
    }
}

/// The commands that copy a host's directory to its home directory, and run `install` there.
fn deliver(host_dir: &Path, host: &Host, flags: &str) -> [String; 2] {
    let script = Path::new(host_dir.file_name().unwrap_or_default()).join("install");
    [
        format!("scp -r {} {}:", quoted(host_dir), host.bracketed()),
        format!("ssh -t {} {} {flags}", host.name(), quoted(&script)),
    ]
}

/// A path as one word of a shell command, which no program takes for an option or a remote path.
fn quoted(path: &Path) -> String {
    let text = path.to_string_lossy();
    if text.chars().all(|c| c.is_ascii_alphanumeric() || "-_./".contains(c)) && !text.starts_with('-') {
        return text.into();
    }
    format!("'{}'", Path::new(".").join(path).to_string_lossy().replace('\'', r"'\''"))
}
