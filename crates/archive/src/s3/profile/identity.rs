//! Decides which identity a profile names, from the texts of the AWS credentials and config files.

use object_store::aws::AwsCredential;

/// What the files say about a profile.
#[derive(PartialEq, Eq, Debug)]
pub(super) enum Identity {
    /// It has keys. `ignored` is a setting beside them with which an AWS SDK might use another identity.
    Keys { keys: AwsCredential, ignored: Option<String> },
    /// It names an identity that Headwater cannot obtain, with this setting.
    Unsupported(String),
    /// It has only some of its keys, or an invalid one.
    Incomplete,
    /// It exists and names no identity, as when it sets only a region.
    Unspecified,
    /// Neither file has it.
    Missing,
}

/// The settings of one section, with their names in lower case.
type Section<'a> = Vec<(String, &'a str)>;

const KEYS: [&str; 3] = ["aws_access_key_id", "aws_secret_access_key", "aws_session_token"];

/// The beginnings of the other settings with which the AWS SDKs obtain credentials.
const OTHER_SOURCES: [&str; 6] =
    ["role_arn", "source_profile", "credential_", "web_identity_", "sso_", "login_session"];

pub(super) fn of(profile: &str, credentials: &str, config: &str) -> Identity {
    let credentials = sections(credentials, |header| header == profile);
    let config = sections(config, |header| match header.split_once(char::is_whitespace) {
        Some(("profile", name)) => name.trim().trim_matches(['"', '\'']) == profile,
        _ => header == "default" && profile == "default",
    });
    let names = || credentials.iter().chain(&config).flatten().map(|(name, _)| name);
    let other = names().find(|name| OTHER_SOURCES.iter().any(|start| name.starts_with(start))).cloned();
    // Release 1cc7b16e uses the keys of the credentials file whatever else the profile sets.
    if let Some(keys) = credentials.iter().find_map(keys) {
        Identity::Keys { keys, ignored: other }
    } else if let Some(setting) = other {
        Identity::Unsupported(setting)
    } else if credentials.iter().any(mentions_keys) {
        Identity::Incomplete
    } else if let Some(keys) = config.iter().find_map(keys) {
        Identity::Keys { keys, ignored: None }
    } else if config.iter().any(mentions_keys) {
        Identity::Incomplete
    } else if credentials.is_empty() && config.is_empty() {
        Identity::Missing
    } else {
        Identity::Unspecified
    }
}

fn sections(text: &str, is_wanted: impl Fn(&str) -> bool) -> Vec<Section<'_>> {
    let mut sections = Vec::new();
    let mut is_inside = false;
    for line in text.trim_start_matches('\u{feff}').lines().map(str::trim) {
        if let Some(rest) = line.strip_prefix('[') {
            is_inside = rest.split_once(']').is_some_and(|(header, _)| is_wanted(header.trim()));
            sections.extend(is_inside.then(Section::new));
        } else if let Some(section) = sections.last_mut().filter(|_| is_inside) {
            let setting = line.split_once(['=', ':']);
            section.extend(setting.map(|(name, value)| (name.trim().to_ascii_lowercase(), value)));
        }
    }
    sections
}

fn mentions_keys(section: &Section<'_>) -> bool {
    section.iter().any(|(name, _)| KEYS.contains(&name.as_str()))
}

/// The store panics when it signs with a value that has control characters.
fn keys(section: &Section<'_>) -> Option<AwsCredential> {
    let [key_id, secret_key, token] = KEYS.map(|wanted| {
        let (_, value) = section.iter().rfind(|(name, _)| name == wanted)?;
        // A comment can follow the value.
        value.split_whitespace().next().filter(|value| !value.contains(char::is_control)).map(str::to_owned)
    });
    Some(AwsCredential { key_id: key_id?, secret_key: secret_key?, token })
}
