//! The files in one shard's directory. Nothing here flushes them.

use std::fs;
use std::iter::successors;
use std::path::Path;

use headwater_protocol::{Entry, Seqno, ShardName};

use crate::failure::Failure;
use crate::logs::file_name;
use crate::logs::manifest::Checksum;

/// The contiguous entries in a shard's directory.
pub(super) struct Written {
    pub(super) first: Seqno,
    pub(super) last: Seqno,
    pub(super) bytes: u64,
    pub(super) checksum: Box<Checksum>,
}

impl Written {
    fn new(shard: &ShardName, first: Seqno) -> Written {
        Written { first, last: first, bytes: 0, checksum: Checksum::new(shard).into() }
    }

    fn add(&mut self, seqno: Seqno, data: &[u8]) {
        self.last = seqno;
        self.bytes += data.len() as u64;
        self.checksum.add(seqno, data);
    }
}

/// Writes a non-empty page. Unless it continues `so_far`, it replaces the earlier files.
pub(super) fn write_page(
    shard: &ShardName,
    dir: &Path,
    so_far: Option<Written>,
    page: &[Entry],
) -> Result<Written, Failure> {
    let first = page[0].seqno;
    let mut written = match so_far {
        Some(written) if written.last.next() == Some(first) => written,
        _ => {
            if dir.exists() {
                fs::remove_dir_all(dir).map_err(Failure::file("remove", dir))?;
            }
            fs::create_dir(dir).map_err(Failure::file("create", dir))?;
            Written::new(shard, first)
        }
    };
    for entry in page {
        let file = dir.join(file_name(entry.seqno));
        fs::write(&file, &entry.data).map_err(Failure::file("write", &file))?;
        written.add(entry.seqno, &entry.data);
    }
    Ok(written)
}

/// Removes the files below `cut`, and reads the others for their checksum.
pub(super) fn truncate(
    shard: &ShardName,
    dir: &Path,
    written: &Written,
    cut: Seqno,
) -> Result<Written, Failure> {
    let mut kept = Written::new(shard, cut);
    for seqno in successors(Some(written.first), |seqno| seqno.next().filter(|next| *next <= written.last)) {
        let file = dir.join(file_name(seqno));
        if seqno < cut {
            fs::remove_file(&file).map_err(Failure::file("remove", &file))?;
        } else {
            kept.add(seqno, &fs::read(&file).map_err(Failure::file("read", &file))?);
        }
    }
    Ok(kept)
}

/// Frees the space of a directory to which the manifest will not refer.
pub(super) async fn discard(dir: &Path) {
    let dir = dir.to_owned();
    let _ = tokio::task::spawn_blocking(|| fs::remove_dir_all(dir)).await;
}
