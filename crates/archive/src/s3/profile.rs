//! Takes credentials from a profile in the shared credentials file, which another program may renew at any time.
//!
//! The store renews the credentials of roles by itself, but does not read that file.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use async_trait::async_trait;
use object_store::CredentialProvider;
use object_store::aws::{AwsCredential, AwsCredentialProvider};
use tokio::sync::Mutex;
use tracing::warn;

use crate::blocking;

/// A request reads the file again if it was last read this long ago.
const REFRESH: Duration = Duration::from_secs(1);

/// Where credentials are.
#[derive(PartialEq, Eq, Debug)]
pub(crate) struct Profile {
    file: PathBuf,
    name: String,
}

impl Profile {
    /// The profile that the variables name, unless they also have credentials that take precedence.
    pub(crate) fn of(variables: &[(String, String)]) -> Option<Profile> {
        let get = |wanted| variables.iter().find(|(name, _)| name == wanted).map(|(_, value)| value.as_str());
        let (file, name) = (get("AWS_SHARED_CREDENTIALS_FILE"), get("AWS_PROFILE"));
        file.or(name)
            .filter(|_| get("AWS_ACCESS_KEY_ID").or(get("AWS_WEB_IDENTITY_TOKEN_FILE")).is_none())?;
        let default = || std::env::home_dir().unwrap_or_default().join(".aws/credentials");
        Some(Profile {
            file: file.map_or_else(default, PathBuf::from),
            name: name.unwrap_or("default").into(),
        })
    }

    /// Provides its credentials, or those of `fallback` for as long as it has never had any.
    pub(crate) fn or(self, fallback: AwsCredentialProvider) -> AwsCredentialProvider {
        Arc::new(Provider { profile: self, fallback, refresh: REFRESH, state: Mutex::default() })
    }
}

/// The keys of the section `profile`. The store panics when it signs with a value that has control characters.
fn parse(text: &str, profile: &str) -> Option<AwsCredential> {
    let is_header = |line: &str| {
        line.strip_prefix('[')
            .and_then(|rest| rest.split_once(']'))
            .is_some_and(|(name, _)| name.trim() == profile)
    };
    let get = |wanted: &str| {
        let section = text.lines().map(str::trim).skip_while(|line| !is_header(line)).skip(1);
        let pairs = section.take_while(|line| !line.starts_with('[')).filter_map(|line| line.split_once('='));
        let (_, value) = pairs.filter(|(key, _)| key.trim().eq_ignore_ascii_case(wanted)).last()?;
        // A comment can follow the value.
        value.split_whitespace().next().filter(|value| !value.contains(char::is_control)).map(str::to_owned)
    };
    Some(AwsCredential {
        key_id: get("aws_access_key_id")?,
        secret_key: get("aws_secret_access_key")?,
        token: get("aws_session_token"),
    })
}

#[derive(Default)]
struct State {
    read: Option<Instant>,
    /// The last valid contents. They stay in use while the file is missing or being rewritten.
    credential: Option<Arc<AwsCredential>>,
    is_failing: bool,
}

struct Provider {
    profile: Profile,
    fallback: AwsCredentialProvider,
    refresh: Duration,
    state: Mutex<State>,
}

/// Omits the credentials.
impl std::fmt::Debug for Provider {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        self.profile.fmt(f)
    }
}

#[async_trait]
impl CredentialProvider for Provider {
    type Credential = AwsCredential;

    async fn get_credential(&self) -> object_store::Result<Arc<AwsCredential>> {
        let (mut state, Profile { file, name }) = (self.state.lock().await, &self.profile);
        if state.read.is_none_or(|at| at.elapsed() >= self.refresh) {
            let path = file.clone();
            let text =
                blocking(move || std::fs::read_to_string(path)).await.map_err(|error| error.to_string());
            let found = text.and_then(|text| {
                parse(&text, name)
                    .ok_or_else(|| "it needs aws_access_key_id and aws_secret_access_key".into())
            });
            state.read = Some(Instant::now());
            match (std::mem::replace(&mut state.is_failing, found.is_err()), found) {
                (_, Ok(credential)) => state.credential = Some(credential.into()),
                (false, Err(error)) => {
                    warn!(error, file = %file.display(), profile = name, "cannot read the AWS profile")
                }
                (true, Err(_)) => {}
            }
        }
        let credential = state.credential.clone();
        drop(state);
        match credential {
            Some(credential) => Ok(credential),
            None => self.fallback.get_credential().await,
        }
    }
}

#[cfg(test)]
mod tests {
    use object_store::StaticCredentialProvider;

    use super::*;

    #[test]
    fn a_profile_is_used_only_if_a_variable_names_it_and_none_has_credentials() {
        let of = |names: &[&str]| {
            Profile::of(&Vec::from_iter(names.iter().map(|name| (format!("AWS_{name}"), "x".into()))))
        };
        assert_eq!(
            of(&["SHARED_CREDENTIALS_FILE"]),
            Some(Profile { file: "x".into(), name: "default".into() })
        );
        assert!(
            of(&["PROFILE"])
                .is_some_and(|found| found.name == "x" && found.file.ends_with(".aws/credentials"))
        );
        for names in [&["REGION"][..], &["PROFILE", "ACCESS_KEY_ID"], &["PROFILE", "WEB_IDENTITY_TOKEN_FILE"]]
        {
            assert_eq!(of(names), None, "{names:?}");
        }
    }

    #[tokio::test]
    async fn credentials_follow_the_file_and_outlast_an_invalid_one() {
        let keys = |id: &str, token: Option<&str>| AwsCredential {
            key_id: id.into(),
            secret_key: "s=".into(),
            token: token.map(Into::into),
        };
        let file = tempfile::NamedTempFile::new().unwrap();
        let provider = Provider {
            profile: Profile { file: file.path().into(), name: "p".into() },
            fallback: Arc::new(StaticCredentialProvider::new(keys("role", None))),
            refresh: Duration::ZERO,
            state: Mutex::default(),
        };
        for (text, expected) in [
            ("[p]\n[q]\naws_access_key_id=q\naws_secret_access_key=s=", keys("role", None)),
            (
                "[ p ] # x\r\naws_access_key_id = a ; x\r\nAWS_SECRET_ACCESS_KEY=s=\r\n#aws_session_token=t",
                keys("a", None),
            ),
            ("[p]\naws_access_key_id=b", keys("a", None)),
            ("[p]\naws_access_key_id=b\0\naws_secret_access_key=s=", keys("a", None)),
            (
                "[q]\n[p]\naws_access_key_id=b\naws_secret_access_key=s=\naws_session_token=t",
                keys("b", Some("t")),
            ),
        ] {
            std::fs::write(file.path(), text).unwrap();
            assert_eq!(*provider.get_credential().await.unwrap(), expected, "{text}");
        }
    }
}
