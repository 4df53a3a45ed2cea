//! Takes credentials from a profile in the shared AWS files, which another program may renew at any time.
//!
//! The store renews the credentials of roles by itself, but does not read those files.
//!
//! Invariant: a request is signed as the host's role only if the profile names no identity. A profile that names one
//! that cannot be obtained, or that is named and missing, fails the request.

mod identity;
#[cfg(test)]
mod tests;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use tokio::sync::Mutex;
use tracing::warn;

use self::identity::Identity;
use crate::blocking;

/// A request reads the files again if they were last read this long ago.
const REFRESH: Duration = Duration::from_secs(1);

/// Where credentials are.
#[derive(Clone, PartialEq, Eq, Debug)]
pub(crate) struct Profile {
    /// `None` if only `AWS_CONFIG_FILE` is set.
    credentials: Option<PathBuf>,
    config: PathBuf,
    /// Whether `AWS_CONFIG_FILE` or `AWS_PROFILE` has asked for `config`. Otherwise it may be another user's.
    needs_config: bool,
    /// `None` unless `AWS_PROFILE` is set.
    name: Option<String>,
}

/// What signs requests.
#[derive(Clone)]
enum Signer {
    Keys(Arc<AwsCredential>),
    /// The role of the container or the instance.
    Role,
    /// Requests fail with this message.
    Refused(String),
}

impl Profile {
    /// The profile that the variables name, unless they also have credentials that take precedence.
    pub(crate) fn of(variables: &[(String, String)]) -> Option<Profile> {
        let get = |wanted| variables.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
        let [credentials, config, name] =
            ["AWS_SHARED_CREDENTIALS_FILE", "AWS_CONFIG_FILE", "AWS_PROFILE"].map(get);
        // The store ignores a token without a role.
        let web_identity = get("AWS_WEB_IDENTITY_TOKEN_FILE").and(get("AWS_ROLE_ARN"));
        credentials.or(config).or(name).filter(|_| get("AWS_ACCESS_KEY_ID").or(web_identity).is_none())?;
        let in_home = |file| std::env::home_dir().unwrap_or_default().join(".aws").join(file);
        Some(Profile {
            credentials: credentials.map(PathBuf::from).or_else(|| name.map(|_| in_home("credentials"))),
            config: config.map_or_else(|| in_home("config"), PathBuf::from),
            needs_config: config.or(name).is_some(),
            name: name.map(Into::into),
        })
    }

    /// Provides its credentials, or those of `role` for as long as it names no identity.
    pub(crate) fn or(self, role: AwsCredentialProvider) -> AwsCredentialProvider {
        Arc::new(Provider { profile: self, role, refresh: REFRESH, state: Mutex::default() })
    }

    fn name(&self) -> &str {
        self.name.as_deref().unwrap_or("default")
    }

    /// Fails if a file that could name an identity cannot be read.
    fn read(&self) -> Result<Identity, String> {
        let read = |path: &Path, may_be_absent: bool| match std::fs::read_to_string(path) {
            Err(error)
                if may_be_absent
                    && matches!(error.kind(), ErrorKind::NotFound | ErrorKind::NotADirectory) =>
            {
                Ok(String::new())
            }
            read => {
                read.map_err(|error| format!("cannot read {}: {error}; make it readable", path.display()))
            }
        };
        // Without a profile's name, the variable that names this file is what selects the identity.
        let credentials =
            self.credentials.as_deref().map(|path| read(path, self.name.is_some())).transpose()?;
        let config = read(&self.config, true)
            .or_else(|why| if self.needs_config { Err(why) } else { Ok(String::new()) });
        let texts = [credentials.as_deref(), config.as_deref().ok()].map(Option::unwrap_or_default);
        match identity::of(self.name(), texts[0], texts[1]) {
            keys @ Identity::Keys { .. } => Ok(keys),
            other => config.map(|_| other),
        }
    }

    /// The signer once the files have said `found`, and what to warn of.
    fn decide(&self, previous: Option<Signer>, found: Result<Identity, String>) -> (Signer, Option<String>) {
        let files =
            Vec::from_iter(self.credentials.iter().chain([&self.config]).map(|path| path.to_string_lossy()));
        let files = files.join(" or ");
        let is_missing = matches!(found, Ok(Identity::Missing));
        let why = match found {
            Ok(Identity::Keys { keys, ignored }) => {
                let warning =
                    ignored.map(|setting| format!("`{setting}` is not supported; using the profile's keys"));
                return (Signer::Keys(keys.into()), warning);
            }
            Ok(Identity::Unsupported(setting)) => Some(format!(
                "it sets `{setting}` in {files}, which Headwater does not support; have another program write the \
                 identity's keys to a credentials file, and set AWS_SHARED_CREDENTIALS_FILE and AWS_PROFILE to select them"
            )),
            Ok(Identity::Incomplete) => Some(format!(
                "its keys in {files} are incomplete; set both aws_access_key_id and aws_secret_access_key"
            )),
            // As in the AWS SDKs, the default profile need not exist.
            Ok(Identity::Missing) if self.name() != "default" => {
                Some(format!("it is not in {files}; add it, or correct or unset AWS_PROFILE"))
            }
            Ok(Identity::Missing | Identity::Unspecified) => None,
            Err(why) => Some(why),
        };
        // A file that is being rewritten can be missing or empty, which must not change the identity.
        match (previous, why) {
            (Some(keys @ Signer::Keys(_)), why) => {
                let why = why.unwrap_or_else(|| format!("it has no keys in {files}"));
                (keys, Some(format!("still using its last keys, because {why}")))
            }
            (_, Some(why)) => {
                (Signer::Refused(format!("cannot use the AWS profile `{}`: {why}", self.name())), Some(why))
            }
            (Some(refused @ Signer::Refused(_)), None) if is_missing => (refused, None),
            (_, None) => (Signer::Role, None),
        }
    }
}

#[derive(Default)]
struct State {
    /// When the files were last read, and the result.
    latest: Option<(Instant, Signer)>,
    warning: Option<String>,
}

struct Provider {
    profile: Profile,
    role: AwsCredentialProvider,
    refresh: Duration,
    state: Mutex<State>,
}

/// Omits the credentials.
impl std::fmt::Debug for Provider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.profile.fmt(f)
    }
}

impl Provider {
    async fn signer(&self) -> Signer {
        let mut state = self.state.lock().await;
        let previous = match state.latest.clone() {
            Some((read, signer)) if read.elapsed() < self.refresh => return signer,
            latest => latest.map(|(_, signer)| signer),
        };
        let profile = self.profile.clone();
        let (signer, warning) = self.profile.decide(previous, blocking(move || profile.read()).await);
        if let Some(error) = warning.as_ref().filter(|_| warning != state.warning) {
            warn!(error, profile = self.profile.name(), "problem with the AWS profile");
        }
        *state = State { latest: Some((Instant::now(), signer.clone())), warning };
        signer
    }
}

#[async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        match self.signer().await {
            Signer::Keys(keys) => Ok(keys),
            Signer::Role => self.role.get_credential().await,
            Signer::Refused(why) => Err(object_store::Error::Generic { store: "S3", source: why.into() }),
        }
    }
}
