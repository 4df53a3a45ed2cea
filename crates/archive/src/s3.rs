//! Opens an S3 bucket.
//!
//! `object_store` keeps its default TLS (rustls on aws-lc), which needs only a C compiler. Its Google Cloud
//! and Azure backends are disabled, because each adds request-signing code.

mod checksums;
mod hedge;
mod profile;
mod timeouts;

use std::error::Error;
use std::sync::Arc;
use std::time::Duration;

use object_store::RetryConfig;
use object_store::aws::AmazonS3Builder;
use object_store::path::Path;
use url::Url;

pub(crate) use self::checksums::Checksummed;
use self::hedge::Hedging;
use self::profile::Profile;
use self::timeouts::ProgressTimeouts;
use crate::Archive;
use crate::location::Retries;

pub(crate) fn open(url: Url, root: Path, retries: Retries) -> Result<Archive, Box<dyn Error>> {
    let builder = AmazonS3Builder::new().with_url(url);
    let builder = match retries {
        Retries::Long => builder.with_http_connector(ProgressTimeouts),
        Retries::Brief => {
            let retry = RetryConfig {
                max_retries: 3,
                retry_timeout: Duration::from_secs(5),
                ..RetryConfig::default()
            };
            builder.with_retry(retry).with_http_connector(Hedging)
        }
    };
    // The store also accepts unprefixed names such as `TOKEN`, which may be meant for another program.
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok().filter(|name| name.starts_with("AWS_"))?;
        // A variable that was filled from a file often ends with its line break.
        Some((name, value.into_string().ok()?.trim().to_owned())).filter(|(_, value)| !value.is_empty())
    });
    let variables = Vec::from_iter(variables);
    variables.iter().try_for_each(|(name, value)| check_variable(name, value))?;
    let profile = Profile::of(&variables);
    let options =
        variables.into_iter().filter_map(|(name, value)| Some((name.to_lowercase().parse().ok()?, value)));
    let mut builder = options.fold(builder, |builder, (key, value)| builder.with_config(key, value));
    if let Some(profile) = profile {
        let role = builder.clone().build()?.credentials().clone();
        builder = builder.with_credentials(profile.or(role));
    }
    let store = Arc::new(builder.clone().build()?);
    Ok(Archive {
        store,
        checksummed: Some(Arc::new(Checksummed::new(builder))),
        root,
        directory: None,
        step_max: None,
    })
}

/// The store panics when it signs a request with such a value, which on an RO happens only after a promotion.
///
/// The error does not quote the value, which may be secret.
fn check_variable(name: &str, value: &str) -> Result<(), String> {
    let is_plain = value.bytes().all(|byte| byte.is_ascii_graphic());
    let (is_valid, expected) = match name {
        "AWS_ENDPOINT" | "AWS_ENDPOINT_URL" | "AWS_ENDPOINT_URL_S3" => {
            let is_web = |url: Url| value.contains("://") && ["http", "https"].contains(&url.scheme());
            (is_plain && Url::parse(value).is_ok_and(is_web), "a URL that starts with https:// or http://")
        }
        "AWS_REGION" | "AWS_DEFAULT_REGION" => (
            value.bytes().all(|byte| byte.is_ascii_alphanumeric() || b"-_.".contains(&byte)),
            "a region such as us-east-1",
        ),
        "AWS_ACCESS_KEY_ID" | "AWS_SESSION_TOKEN" | "AWS_TOKEN" => {
            (!value.contains(char::is_control), "one line of text")
        }
        _ => return Ok(()),
    };
    if is_valid { Ok(()) } else { Err(format!("the variable {name} must be {expected}")) }
}
