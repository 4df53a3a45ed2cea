use std::fs;

use object_store::StaticCredentialProvider;
use tempfile::TempDir;

use super::*;

const KEYS: &str = "aws_access_key_id=own\naws_secret_access_key=s=";

/// A provider with files of its own, and a role whose key is `role`.
struct Host {
    dir: TempDir,
    provider: Provider,
}

impl Host {
    fn new(name: Option<&str>) -> Host {
        let dir = tempfile::tempdir().unwrap();
        let role = AwsCredential { key_id: "role".into(), secret_key: "s=".into(), token: None };
        let provider = Provider {
            profile: Profile {
                credentials: Some(dir.path().join("credentials")),
                config: dir.path().join("config"),
                needs_config: name.is_some(),
                name: name.map(Into::into),
            },
            role: Arc::new(StaticCredentialProvider::new(role)),
            refresh: Duration::ZERO,
            state: Mutex::default(),
        };
        Host { dir, provider }
    }

    fn write(&self, file: &str, text: &str) -> &Host {
        fs::write(self.dir.path().join(file), text).unwrap();
        self
    }

    async fn key(&self) -> String {
        self.provider.get_credential().await.unwrap().key_id.clone()
    }

    async fn assert_refused(&self, cause: &str) {
        let error = self.provider.get_credential().await.expect_err(cause).to_string();
        assert!(error.contains("cannot use the AWS profile") && error.contains(cause), "{error}");
    }
}

#[test]
fn a_profile_is_used_only_if_a_variable_names_it_and_none_has_credentials() {
    let of = |names: &[&str]| {
        Profile::of(&Vec::from_iter(names.iter().map(|name| (format!("AWS_{name}"), "x".into()))))
    };
    let file = of(&["SHARED_CREDENTIALS_FILE"]).unwrap();
    assert_eq!((file.name(), file.credentials.as_deref()), ("default", Some(Path::new("x"))));
    let named = of(&["PROFILE"]).unwrap();
    assert!(named.name() == "x" && named.config.ends_with(".aws/config"));
    assert!(named.credentials.as_ref().unwrap().ends_with(".aws/credentials"));
    assert_eq!(
        of(&["CONFIG_FILE"]),
        Some(Profile { credentials: None, config: "x".into(), needs_config: true, name: None })
    );
    assert_eq!(of(&["PROFILE", "WEB_IDENTITY_TOKEN_FILE"]), Some(named));
    for names in
        [&["REGION"][..], &["PROFILE", "ACCESS_KEY_ID"], &["PROFILE", "WEB_IDENTITY_TOKEN_FILE", "ROLE_ARN"]]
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
    let host = Host::new(Some("p"));
    for (text, expected) in [
        ("[p]\n[q]\naws_access_key_id=q\naws_secret_access_key=s=", keys("role", None)),
        (
            "[ p ] # x\r\naws_access_key_id = a ; x\r\nAWS_SECRET_ACCESS_KEY=s=\r\n#aws_session_token=t",
            keys("a", None),
        ),
        ("[p]\naws_access_key_id=b", keys("a", None)),
        ("[p]\naws_access_key_id=b\0\naws_secret_access_key=s=", keys("a", None)),
        ("[p]", keys("a", None)),
        ("", keys("a", None)),
        (
            "[q]\n[p]\naws_access_key_id=b\naws_secret_access_key=s=\naws_session_token=t",
            keys("b", Some("t")),
        ),
    ] {
        host.write("credentials", text);
        assert_eq!(*host.provider.get_credential().await.unwrap(), expected, "{text}");
    }
}

#[tokio::test]
async fn a_profile_that_names_another_identity_never_gets_the_role() {
    for setting in [
        "role_arn",
        "source_profile",
        "credential_source",
        "credential_process",
        "web_identity_token_file",
        "sso_session",
        "sso_start_url",
        "login_session",
    ] {
        for (name, file, header) in [
            (Some("p"), "credentials", "[p]"),
            (Some("p"), "config", "[profile  p]"),
            (Some("p q"), "config", "[profile \"p q\"]\n[other]\n[profile 'p q']"),
            (None, "credentials", "\u{feff}[default]"),
            (None, "config", "[default]"),
            (None, "config", "[profile default]"),
        ] {
            let host = Host::new(name);
            host.write("credentials", "").write(file, &format!("{header}\nregion = r\n{setting} = a:b"));
            host.assert_refused(setting).await;
            host.write(file, "").assert_refused("AWS_PROFILE").await;
            let renewed = format!("[{}]\n{KEYS}", host.provider.profile.name());
            assert_eq!(host.write("credentials", &renewed).key().await, "own");
        }
    }
}

#[tokio::test]
async fn a_missing_incomplete_or_unreadable_profile_never_gets_the_role() {
    Host::new(None).assert_refused("cannot read").await;
    let host = Host::new(Some("p"));
    host.assert_refused("unset AWS_PROFILE").await;
    // Each file has its own form of header.
    host.write("credentials", "[default]\n[profile p]").write("config", "[default]\n[p]");
    host.assert_refused("unset AWS_PROFILE").await;
    host.write("config", "[profile p]\naws_access_key_id=a").assert_refused("incomplete").await;
    host.write("config", &format!("[profile p]\n{KEYS}")).write("credentials", "[p]\naws_session_token=t");
    host.assert_refused("incomplete").await;

    let host = Host::new(Some("p"));
    fs::create_dir(&host.provider.profile.config).unwrap();
    host.write("credentials", "[p]").assert_refused("cannot read").await;
    assert_eq!(host.write("credentials", &format!("[p]\n{KEYS}")).key().await, "own");
}

#[tokio::test]
async fn a_profile_that_names_no_identity_gets_the_role() {
    let config =
        "[profile p]\nregion = r\n# role_arn = a\n[profile q]\nrole_arn = a\n[sso-session p]\nsso_region = r";
    assert_eq!(Host::new(Some("p")).write("config", config).key().await, "role");
    assert_eq!(Host::new(None).write("credentials", "").write("config", config).key().await, "role");
    assert_eq!(Host::new(Some("default")).key().await, "role");

    let unreadable = Host::new(None);
    fs::create_dir(&unreadable.provider.profile.config).unwrap();
    assert_eq!(unreadable.write("credentials", "").key().await, "role");
}

#[tokio::test]
async fn keys_in_the_config_file_count_unless_they_are_the_source_of_a_role() {
    let host = Host::new(Some("p"));
    host.write("config", &format!("[profile p]\n{KEYS}\nrole_arn = a")).assert_refused("role_arn").await;
    assert_eq!(host.write("config", &format!("[profile p]\n{KEYS}")).key().await, "own");
}
