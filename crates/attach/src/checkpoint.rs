//! Fetches a checkpoint for an RO that is behind the start of the RW's log.

use std::fs::{self, File};
use std::io::{self, Read, Take, Write};
use std::path::{Path, PathBuf};

use headwater_protocol::Lsn;
use headwater_protocol::replication::{ToRo, ToRw, Welcome};
use tracing::info;

use crate::Peer;
use crate::error::AttachError;
use crate::handshake::connect_tcp;

/// The file extension of a download that may be incomplete.
const PARTIAL: &str = "partial";
/// The bytes between two fsyncs, which bounds what is downloaded again after a crash.
const SYNC_INTERVAL_BYTES: u64 = 16 << 20;

/// A resumable checkpoint download. Its contents are not verified.
///
/// - A directory holds at most one.
pub struct Partial<'a> {
    path: PathBuf,
    file: File,
    downloaded: u64,
    stop: &'a (dyn Fn() -> bool + Sync),
}

impl<'a> Partial<'a> {
    /// Resumes or starts the download of the checkpoint at `from`, and discards any other. Writes fail once
    /// `stop` returns true.
    pub fn open(directory: &Path, from: Lsn, stop: &'a (dyn Fn() -> bool + Sync)) -> io::Result<Partial<'a>> {
        if partial_download(directory)?.is_some_and(|(partial_lsn, _)| partial_lsn != from) {
            discard(directory)?;
        }
        let path = directory.join(format!("{:020}.{PARTIAL}", from.get()));
        let file = File::options().create(true).append(true).open(&path)?;
        let downloaded = file.metadata()?.len();
        Ok(Partial { path, file, downloaded, stop })
    }

    /// The number of bytes downloaded.
    pub fn downloaded_bytes(&self) -> u64 {
        self.downloaded
    }

    /// Flushes the completed file and returns its path.
    pub fn finish(self) -> io::Result<PathBuf> {
        self.file.sync_data()?;
        Ok(self.path)
    }
}

impl Write for Partial<'_> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        if (self.stop)() {
            return Err(io::Error::other("this node is stopping"));
        }
        let written = self.file.write(bytes)?;
        let pieces = self.downloaded / SYNC_INTERVAL_BYTES;
        self.downloaded += written as u64;
        if self.downloaded / SYNC_INTERVAL_BYTES > pieces {
            self.file.sync_data()?;
        }
        Ok(written)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.file.flush()
    }
}

/// Returns the RW's description of itself and its log, without attaching.
pub fn describe_rw(peer: &Peer) -> Result<Welcome, AttachError> {
    Ok(connect_tcp(peer)?.welcome)
}

/// Downloads the RW's newest checkpoint into `directory`, resuming an interrupted download of the same
/// checkpoint. Returns the complete but unverified file. Fails soon after `stop` returns true.
pub fn fetch_checkpoint(
    peer: &Peer,
    directory: &Path,
    stop: &(dyn Fn() -> bool + Sync),
) -> Result<PathBuf, AttachError> {
    let shown = directory.display().to_string();
    let local_error = AttachError::io(&shown);
    let (partial_lsn, downloaded) = partial_download(directory).map_err(&local_error)?.unwrap_or_default();
    let mut handshake = connect_tcp(peer)?;
    let (from, at, bytes) =
        match handshake.exchange(&ToRw::Checkpoint { from: partial_lsn, have: downloaded })? {
            ToRo::Checkpoint { from, at, bytes }
                if at <= bytes && (at == 0 || (from == partial_lsn && at == downloaded)) =>
            {
                (from, at, bytes)
            }
            _ => return Err(AttachError::Unexpected { address: peer.rw.clone() }),
        };
    info!(%from, at, bytes, "fetching a checkpoint from the RW");
    if at == 0 {
        discard(directory).map_err(&local_error)?;
    }
    let partial = Partial::open(directory, from, stop).map_err(&local_error)?;
    download((&mut handshake.stream).take(bytes - at), &peer.rw, partial)
}

/// Completes `partial` from the RW at `address`. Unlike `io::copy`, it tells a failed disk from a failed connection.
fn download(mut rest: Take<impl Read>, address: &str, mut partial: Partial) -> Result<PathBuf, AttachError> {
    let shown = partial.path.display().to_string();
    let (local_error, remote_error) = (AttachError::io(&shown), AttachError::io(address));
    let mut buffer = [0; 8 << 10];
    while rest.limit() > 0 {
        match rest.read(&mut buffer) {
            Ok(0) => return Err(remote_error(io::ErrorKind::UnexpectedEof.into())),
            Ok(read) => partial.write_all(&buffer[..read]).map_err(&local_error)?,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(remote_error(error)),
        }
    }
    partial.finish().map_err(&local_error)
}

/// Deletes any partial download in `directory`.
pub fn discard(directory: &Path) -> io::Result<()> {
    partials(directory)?.into_iter().try_for_each(|(_, path)| fs::remove_file(path))
}

/// The checkpoint LSN and the size of the partial download, if there is one.
fn partial_download(directory: &Path) -> io::Result<Option<(Lsn, u64)>> {
    let first = partials(directory)?.into_iter().next();
    first.map(|(from, path)| Ok((from, fs::metadata(path)?.len()))).transpose()
}

fn partials(directory: &Path) -> io::Result<Vec<(Lsn, PathBuf)>> {
    let mut partials = Vec::new();
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if path.extension().is_some_and(|extension| extension == PARTIAL)
            && let Some(lsn) = path.file_stem().and_then(|stem| stem.to_str()?.parse().ok())
        {
            partials.push((Lsn::new(lsn), path));
        }
    }
    Ok(partials)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_failed_download_names_the_side_that_failed() {
        let error = |path: &str| {
            let file = File::options().write(true).open(path).unwrap();
            let partial = Partial { path: path.into(), file, downloaded: 0, stop: &|| false };
            download(b"short".take(10), "rw:7600", partial).unwrap_err().to_string()
        };
        assert_eq!(error("/dev/full"), "/dev/full: No space left on device (os error 28)");
        assert_eq!(error("/dev/null"), "rw:7600: unexpected end of file");
    }
}
