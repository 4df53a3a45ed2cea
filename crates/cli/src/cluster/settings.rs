//! Merges the connection settings from flags, variables and the `--config` file.

use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

use headwater_protocol::Consistency;
use headwater_security::Identity;
use headwater_settings::{Given, SettingError, Source, de, file};

use super::{ClusterArgs, NodeFile, Readers};
use crate::failure::Failure;

const KEYS: [&str; 7] = ["nodes", "user", "secret_file", "tls_ca", "deadline", "consistency", "from"];
/// The settings that have a variable. `HEADWATER_DEADLINE` and `HEADWATER_CONFIG` belong to the nodes.
const VARIABLES: [&str; 4] = ["nodes", "user", "secret_file", "tls_ca"];
/// The settings that mean the same in a node's file.
const SHARED_WITH_NODES: [&str; 2] = ["secret_file", "tls_ca"];
/// Not a flag, because other users of the host can read command lines.
const SECRET_VARIABLE: &str = "HEADWATER_SECRET";

impl From<SettingError> for Failure {
    fn from(error: SettingError) -> Failure {
        Failure::Usage(error.to_string())
    }
}

/// A warning if `variable` looks like an attempt to select a cluster, which it does not.
pub(super) fn ineffective(variable: &str) -> Option<String> {
    let key = variable.strip_prefix("HEADWATER_")?;
    ["CONFIG", "NODE", "HOST", "HOSTS", "ENDPOINT", "ENDPOINTS", "ADDRESS", "URL"].contains(&key).then(|| {
        format!("warning: this command ignores {variable} and uses the local node; set HEADWATER_NODES")
    })
}

/// Each value is parsed when a command needs it.
#[derive(Debug)]
pub(super) struct Settings {
    given: Given,
    /// Set if `--config` names the file of a node.
    node_file: Option<NodeFile>,
}

impl Settings {
    pub(super) fn load(
        args: &ClusterArgs,
        variables: impl IntoIterator<Item = (OsString, OsString)>,
    ) -> Result<Settings, Failure> {
        let mut given = Given::new(KEYS);
        let mut node_file = None;
        if let Some(path) = &args.config {
            let text = file::read_text(path).map_err(Failure::file("read", path))?;
            // Invalid TOML is reported below, with the name of the client's setting.
            node_file = NodeFile::parse(path, &text).ok().flatten();
            match node_file {
                Some(_) => given.add_some_of_file(path, &text, &SHARED_WITH_NODES)?,
                None => given.add_file(path, &text)?,
            }
        }
        given.add_variables(variables, |key| !VARIABLES.contains(&key), |key| key == "user")?;
        given.add_flag("nodes", (!args.nodes.is_empty()).then(|| args.nodes.join(",")));
        given.add_flag("user", args.user.as_ref());
        given.add_flag("secret_file", args.secret_file.as_ref());
        given.add_flag("tls_ca", args.tls_ca.as_ref());
        Ok(Settings { given, node_file })
    }

    pub(super) fn nodes(&self) -> Result<Vec<String>, SettingError> {
        if let Some(file) = self.node_file.as_ref().filter(|_| !self.given.has("nodes")) {
            return file.seeds();
        }
        let nodes = self.given.get("nodes", de::addresses)?.unwrap_or_default();
        // `--nodes "$UNSET"` must not send a write to the local node.
        if nodes.is_empty() && matches!(self.given.source("nodes"), Some(Source::Flag(_))) {
            return Err(self.given.invalid("nodes", "expected at least one HOST or HOST:PORT"));
        }
        Ok(nodes)
    }

    pub(super) fn deadline(&self) -> Result<Duration, SettingError> {
        Ok(self.given.get("deadline", de::duration)?.unwrap_or(Duration::from_secs(5)))
    }

    pub(super) fn consistency(&self) -> Result<Consistency, SettingError> {
        Ok(self.given.get("consistency", |value| de::parsed(value, str::parse))?.unwrap_or_default())
    }

    pub(super) fn readers(&self) -> Result<Readers, SettingError> {
        Ok(self.given.get("from", de::keyword)?.unwrap_or(Readers::Replicas))
    }

    /// A relative path in the settings file starts at the working directory, or else at that file's directory.
    fn file(&self, key: &str) -> Result<Option<PathBuf>, SettingError> {
        let Some(path) = self.given.file(key)? else { return Ok(None) };
        let beside_settings = match self.given.source(key) {
            Some(Source::File(settings, _)) if !path.exists() => settings.parent().map(|dir| dir.join(&path)),
            _ => None,
        };
        Ok(Some(beside_settings.filter(|path| path.exists()).unwrap_or(path)))
    }

    pub(super) fn identity(&self) -> Result<Identity, Failure> {
        let given = &self.given;
        let user = given.get("user", de::optional_text)?.flatten();
        let secret_file = self.file("secret_file")?;
        let file_wins =
            secret_file.is_some() && !matches!(given.source("secret_file"), Some(Source::File(..)));
        let secret = std::env::var(SECRET_VARIABLE).unwrap_or_default();
        // A variable that was filled from a file often ends with its line break.
        let secret =
            Some(secret.trim_end_matches(['\r', '\n'])).filter(|text| !text.is_empty() && !file_wins);
        let identity = Identity::default();
        let identity = match (user, secret, secret_file) {
            (Some(user), Some(secret), _) => identity.user(&user, secret),
            (Some(user), None, Some(path)) => identity.user_from_file(&user, &path).map_err(|error| {
                Failure::file("read", &path)(std::io::Error::other(given.invalid("secret_file", error.why)))
            })?,
            (Some(_), None, None) => {
                let why = format!("the secret is missing; set {SECRET_VARIABLE} or pass --secret-file");
                return Err(given.invalid("user", why).into());
            }
            (None, _, Some(path)) => {
                identity.node(&path).map_err(|error| given.invalid("secret_file", error))?
            }
            (None, _, None) => identity,
        };
        match self.file("tls_ca")? {
            Some(path) => Ok(identity.trusting(&path).map_err(|error| given.invalid("tls_ca", error))?),
            None => Ok(identity),
        }
    }
}
