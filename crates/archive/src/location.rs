//! From the text of the setting `archive` to an object store.

use std::error::Error;
use std::io;
use std::path::{Component, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use object_store::local::LocalFileSystem;
use object_store::path::Path;
use object_store::{ObjectStore, ObjectStoreScheme};
use tracing::warn;
use url::Url;

#[cfg(feature = "s3")]
use crate::s3::open as open_bucket;
use crate::{Archive, ArchiveError, blocking};

/// How long a failed request to a bucket is retried.
#[derive(Clone, Copy)]
pub(crate) enum Retries {
    Long,
    Brief,
}

impl Archive {
    /// Opens a directory (a path or a `file://` URL) or `s3://BUCKET/PREFIX`. Credentials and options for a bucket come
    /// from the `AWS_` variables. The archive need not be reachable yet.
    pub fn open(place: &str) -> Result<Archive, ArchiveError> {
        Archive::open_with(place, Retries::Long)
    }

    /// Like [`Archive::open`], for requests that a client waits for. They are retried only briefly.
    pub fn open_for_reads(place: &str) -> Result<Archive, ArchiveError> {
        let archive = Archive::open_with(place, Retries::Brief)?;
        Ok(Archive { step_max: archive.directory.is_some().then_some(Duration::from_secs(30)), ..archive })
    }

    fn open_with(place: &str, retries: Retries) -> Result<Archive, ArchiveError> {
        let opened =
            if place.contains("://") { open_url(place, retries) } else { open_directory(place.into()) };
        opened.map_err(|why| ArchiveError::Place { place: without_password(place), why: why.to_string() })
    }

    /// An object's name for messages: its key in a bucket, or its absolute path.
    pub(crate) fn name(&self, object: &Path) -> String {
        format!("{}{object}", if self.directory.is_some() { "/" } else { "" })
    }

    /// Runs `upload`. A bucket that rejects it may get a second attempt, with checksums.
    pub(crate) async fn write<F: Future<Output = Result<(), ArchiveError>>>(
        &self,
        upload: impl Fn(Arc<dyn ObjectStore>) -> F,
    ) -> Result<(), ArchiveError> {
        self.check_directory().await?;
        #[cfg(feature = "s3")]
        if let Some(checksummed) = &self.checksummed {
            return checksummed.write(self, upload).await;
        }
        upload(self.store.clone()).await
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

fn open_url(place: &str, retries: Retries) -> Result<Archive, Box<dyn Error>> {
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
    open_bucket(url, root, retries)
}

#[cfg(not(feature = "s3"))]
fn open_bucket(_: Url, _: Path, _: Retries) -> Result<Archive, Box<dyn Error>> {
    Err("this program was built without the feature `s3`; install it with the default features".into())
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
    Ok(Archive {
        store,
        #[cfg(feature = "s3")]
        checksummed: None,
        root,
        directory: Some(directory),
        step_max: None,
    })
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
