//! From the text of the setting `archive` to an object store.
//!
//! `object_store` keeps its default TLS (rustls on aws-lc), which needs only a C compiler. Its Google Cloud
//! and Azure backends are disabled, because each adds request-signing code.

use std::error::Error;
use std::io;
use std::path::{Component, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::aws::AmazonS3Builder;
use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStoreScheme, RetryConfig};
use tracing::warn;
use url::Url;

use crate::timeouts::ProgressTimeouts;
use crate::write::Checksummed;
use crate::{Archive, ArchiveError, blocking};

impl Archive {
    /// Opens a directory (a path or a `file://` URL) or `s3://BUCKET/PREFIX`. Credentials and options for a bucket come
    /// from the `AWS_` variables. The archive need not be reachable yet.
    pub fn open(place: &str) -> Result<Archive, ArchiveError> {
        Archive::open_with(place, RetryConfig::default())
    }

    /// Like [`Archive::open`], for requests that a client waits for. They are retried only briefly.
    pub fn open_for_reads(place: &str) -> Result<Archive, ArchiveError> {
        let retry =
            RetryConfig { max_retries: 3, retry_timeout: Duration::from_secs(5), ..RetryConfig::default() };
        let archive = Archive::open_with(place, retry)?;
        Ok(Archive { step_max: archive.directory.is_some().then_some(Duration::from_secs(30)), ..archive })
    }

    fn open_with(place: &str, retry: RetryConfig) -> Result<Archive, ArchiveError> {
        let opened =
            if place.contains("://") { open_url(place, retry) } else { open_directory(place.into()) };
        opened.map_err(|why| ArchiveError::Place { place: without_password(place), why: why.to_string() })
    }

    /// An object's name for messages: its key in a bucket, or its absolute path.
    pub(crate) fn name(&self, object: &Path) -> String {
        format!("{}{object}", if self.directory.is_some() { "/" } else { "" })
    }

    /// Fails if the archive is a directory that does not exist.
    ///
    /// Every write checks this first: the store would create the directory, and fill the disk under a missing mount.
    pub async fn check_directory(&self) -> Result<(), ArchiveError> {
        let Some(directory) = self.directory.clone() else { return Ok(()) };
        let place = directory.display().to_string();
        let why = match blocking(move || std::fs::metadata(directory)).await {
            Ok(found) if found.is_dir() => return Ok(()),
            Ok(_) => "not a directory".into(),
            Err(error) if error.kind() == io::ErrorKind::NotFound => {
                "no such directory; check the path, and mount or create it".into()
            }
            Err(error) => error.to_string(),
        };
        Err(ArchiveError::Place { place, why })
    }
}

fn without_password(place: &str) -> String {
    match place.split_once("://").zip(place.rsplit_once('@')) {
        Some(((scheme, _), (_, rest))) => format!("{scheme}://...@{rest}"),
        None => place.to_owned(),
    }
}

fn open_url(place: &str, retry: RetryConfig) -> Result<Archive, Box<dyn Error>> {
    let url = Url::parse(place)?;
    if url.query().or(url.fragment()).or(url.password()).is_some() {
        warn!("options and credentials in the archive's URL have no effect; use the AWS_ variables");
    }
    if url.scheme() == "file" {
        return open_directory(url.to_file_path().map_err(|()| "expected file:///ABSOLUTE/PATH")?);
    }
    let Ok((ObjectStoreScheme::AmazonS3, root)) = ObjectStoreScheme::parse(&url) else {
        return Err("expected durable storage: a directory or s3://BUCKET/PREFIX".into());
    };
    // The store also accepts unprefixed names such as `TOKEN`, which may be meant for another program.
    let variables = std::env::vars_os().filter_map(|(name, value)| {
        let name = name.into_string().ok().filter(|name| name.starts_with("AWS_"))?;
        // A variable that was filled from a file often ends with its line break.
        Some((name, value.into_string().ok()?.trim().to_owned())).filter(|(_, value)| !value.is_empty())
    });
    let variables = Vec::from_iter(variables);
    variables.iter().try_for_each(|(name, value)| check_variable(name, value))?;
    let options =
        variables.into_iter().filter_map(|(name, value)| Some((name.to_lowercase().parse().ok()?, value)));
    let builder =
        AmazonS3Builder::new().with_url(url).with_retry(retry).with_http_connector(ProgressTimeouts);
    let builder = options.fold(builder, |builder, (key, value)| builder.with_config(key, value));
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

fn open_directory(path: PathBuf) -> Result<Archive, Box<dyn Error>> {
    if path.as_os_str().is_empty() {
        return Err("the location is empty; expected a directory or s3://BUCKET/PREFIX".into());
    }
    let mut directory = PathBuf::new();
    for component in std::path::absolute(path)?.components() {
        directory.push(component);
        // Object paths cannot contain `..`, and only the file system knows the parent of a symbolic link.
        if component == Component::ParentDir {
            directory = directory.canonicalize()?;
        }
    }
    let root = Path::from_absolute_path(&directory)?;
    // The cleanup removes emptied epoch directories. It stops at the root, where pruning always leaves a checkpoint.
    let store = Arc::new(LocalFileSystem::new().with_fsync(true).with_automatic_cleanup(true));
    Ok(Archive { store, checksummed: None, root, directory: Some(directory), step_max: None })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn every_spelling_of_a_directory_opens_the_same_store() {
        // The debug output includes the store's fsync option.
        let opened = |place| format!("{:?}", Archive::open(place).unwrap());
        for place in ["file:///a%20b", "FILE://localhost/a b/", "/a b/", "/proc/../a b", "//./a b"] {
            assert_eq!(opened(place), opened("/a b"), "{place}");
        }
        assert!(opened("/a b").contains("fsync: true"));
    }

    #[test]
    fn other_locations_are_refused() {
        for place in ["memory://", "memory:///a", "file://relative/path", "gs://b", "s3://", "s3://a b/c", ""]
        {
            assert!(matches!(Archive::open(place), Err(ArchiveError::Place { .. })), "{place}");
        }
    }
}
