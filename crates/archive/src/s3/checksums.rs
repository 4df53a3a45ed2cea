//! Writing to a store that may require checksums.
//!
//! A bucket with Object Lock rejects uploads without a checksum header, and some S3-compatible servers reject uploads
//! with one. So checksums are sent once they have made a rejected upload succeed.

use std::fmt;
use std::sync::{Arc, OnceLock};

use object_store::ObjectStore;
use object_store::aws::{AmazonS3Builder, Checksum};
use tracing::info;

use crate::{Archive, ArchiveError};

const BAD_REQUEST: u16 = 400;
const NOT_IMPLEMENTED: u16 = 501;

/// A bucket's second client, which sends checksums.
pub(crate) struct Checksummed {
    builder: AmazonS3Builder,
    required: OnceLock<Arc<dyn ObjectStore>>,
}

impl Checksummed {
    pub(crate) fn new(builder: AmazonS3Builder) -> Checksummed {
        Checksummed { builder: builder.with_checksum_algorithm(Checksum::SHA256), required: OnceLock::new() }
    }
}

/// Omits the builder, which has the credentials.
impl fmt::Debug for Checksummed {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Checksummed").finish_non_exhaustive()
    }
}

impl Checksummed {
    /// Runs `upload`, and again with checksums if the store rejects it.
    pub(crate) async fn write<F: Future<Output = Result<(), ArchiveError>>>(
        &self,
        archive: &Archive,
        upload: impl Fn(Arc<dyn ObjectStore>) -> F,
    ) -> Result<(), ArchiveError> {
        let Checksummed { builder, required } = self;
        if let Some(store) = required.get() {
            return upload(store.clone()).await;
        }
        match upload(archive.store.clone()).await {
            Err(rejected) if rejected.http_status() == Some(BAD_REQUEST) => {
                let store: Arc<dyn ObjectStore> =
                    Arc::new(builder.clone().build().map_err(ArchiveError::store("open", &archive.root))?);
                upload(store.clone()).await.map_err(|error| match error.http_status() {
                    Some(BAD_REQUEST | NOT_IMPLEMENTED) => rejected,
                    _ => error,
                })?;
                if required.set(store).is_ok() {
                    info!("the bucket requires checksums; sending SHA-256");
                }
                Ok(())
            }
            result => result,
        }
    }
}
