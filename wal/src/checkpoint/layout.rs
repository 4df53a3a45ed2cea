//! The encoding of a checkpoint file's parts.

use std::fs::File;
use std::os::unix::fs::FileExt;
use std::path::Path;

use headwater_protocol::limits::CLUSTER_NAME_BYTES_MAX;
use headwater_protocol::{Epoch, EpochStart, History, LastRecord, Lsn, formats};
use headwater_shard_log::LogFormat;
use uuid::Uuid;
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};

use super::{Info, Metadata};
use crate::error::{CheckpointFlaw, FileError, OpenError};
use crate::record::{WORD_BYTES, stored_lease, with_stored_lease};
use crate::segment::{BLOCK_BYTES as HEADER_BYTES, valid_segment_bytes};

const MAGIC: [u8; 8] = *b"HEADCKP\0";
const VERSION: u32 = formats::NEWEST;

const VERSION_AT: usize = MAGIC.len();
const NAME_BYTES_AT: usize = VERSION_AT + size_of::<u32>();
const CLUSTER_ID_AT: usize = NAME_BYTES_AT + size_of::<u32>();
const SEGMENT_BYTES_AT: usize = CLUSTER_ID_AT + 16;
const FROM_AT: usize = SEGMENT_BYTES_AT + WORD_BYTES;
const CREATED_AT: usize = FROM_AT + 5 * WORD_BYTES;
const EPOCHS_AT: usize = CREATED_AT + WORD_BYTES;
const HISTORY_HASH_AT: usize = EPOCHS_AT + WORD_BYTES;
const NAME_AT: usize = HISTORY_HASH_AT + WORD_BYTES;
const META_SINCE_AT: usize = NAME_AT + CLUSTER_NAME_BYTES_MAX;
const HAS_COMMITS_AT: usize = META_SINCE_AT + WORD_BYTES;
const HAS_LAYERS_AT: usize = HAS_COMMITS_AT + WORD_BYTES;
const FORMAT_4_SINCE_AT: usize = HAS_LAYERS_AT + WORD_BYTES;
const CHECKSUM_AT: usize = HEADER_BYTES - WORD_BYTES;
const _: () = assert!(NAME_AT == 104 && META_SINCE_AT == 168 && CHECKSUM_AT == 4088);

/// Bytes of an epoch in the history.
const EPOCH_BYTES: usize = 7 * WORD_BYTES;

/// The size of a block, including its checksum.
pub(super) const BLOCK_BYTES: usize = 1 << 20;
/// Bytes of the checksum that ends a block.
pub(super) const CHECKSUM_BYTES: usize = WORD_BYTES;

const TRAILER_MAGIC: [u8; 8] = *b"HEADEND\0";
const TRAILER_WORDS: usize = 8;
const TRAILER_BYTES: usize = TRAILER_WORDS * WORD_BYTES;

/// Bytes of a run before its name.
pub(super) const RUN_HEADER_BYTES: usize = 32;
/// An all-zero run header. It is followed by the preceding shard's latest `Removal`, instead of a new shard.
pub(super) const REMOVAL_HEADER: [u8; RUN_HEADER_BYTES] = [0; RUN_HEADER_BYTES];
pub(super) const RUN_ENTRIES_MAX: u32 = 16_384;

pub(crate) fn file_name(from: Lsn) -> String {
    format!("{:020}.checkpoint", from.get())
}

pub(super) fn corrupt(path: &Path, offset: u64, what: CheckpointFlaw) -> OpenError {
    OpenError::Checkpoint { file: path.to_owned(), offset, what }
}

/// Returns the encoded header and history, and the header's checksum, which seeds the first block's. Panics if the
/// cluster name is empty or too long.
pub(super) fn encode_head(
    metadata: &Metadata,
    created: u64,
    format: LogFormat,
    has_layers: bool,
) -> (Vec<u8>, u64) {
    assert!(
        (1..=CLUSTER_NAME_BYTES_MAX).contains(&metadata.cluster.len()),
        "invalid cluster name {:?}",
        metadata.cluster
    );
    let history: Vec<u8> = metadata.history.0.iter().flat_map(encode_epoch).collect();
    let mut head = vec![0; HEADER_BYTES];
    let mut put = |at: usize, bytes: &[u8]| head[at..at + bytes.len()].copy_from_slice(bytes);
    put(0, &MAGIC);
    put(VERSION_AT, &format.number().to_le_bytes());
    put(NAME_BYTES_AT, &(metadata.cluster.len() as u32).to_le_bytes());
    put(CLUSTER_ID_AT, metadata.cluster_id.as_bytes());
    put(SEGMENT_BYTES_AT, &metadata.segment_bytes.to_le_bytes());
    let LastRecord { lsn, start, chain, epoch, time_ms } = metadata.from;
    put(FROM_AT, &words([lsn.get(), start.get(), chain, epoch.get(), time_ms]));
    put(CREATED_AT, &created.to_le_bytes());
    put(EPOCHS_AT, &(metadata.history.0.len() as u64).to_le_bytes());
    put(HISTORY_HASH_AT, &xxh3_64(&history).to_le_bytes());
    put(NAME_AT, metadata.cluster.as_bytes());
    if let Some(since) = format.meta_since {
        put(META_SINCE_AT, &words([since.get(), format.has_commits.into(), has_layers.into()]));
        put(FORMAT_4_SINCE_AT, &words([format.format_4_since.unwrap_or_default().get()]));
    }
    let checksum = xxh3_64(&head[..CHECKSUM_AT]);
    head[CHECKSUM_AT..].copy_from_slice(&checksum.to_le_bytes());
    head.extend(history);
    (head, checksum)
}

fn encode_epoch(start: &EpochStart) -> Vec<u8> {
    let lease = stored_lease(start);
    let EpochStart { epoch, start, previous_end, previous_chain, node, .. } = *start;
    let [node_low, node_high] = bytemuck::cast::<[u8; 16], [u64; 2]>(node.into_bytes());
    words([epoch.get(), start.get(), previous_end.get(), previous_chain, lease, node_low, node_high])
}

pub(super) fn encode_trailer(
    info: &Info,
    chain: u64,
    layers_end: Option<Lsn>,
    header_checksum: u64,
) -> Vec<u8> {
    let Info { whole, bytes, shards, entries, data_bytes, .. } = *info;
    let magic = u64::from_le_bytes(TRAILER_MAGIC);
    let mut trailer = words([magic, bytes, whole.get(), shards, entries, data_bytes, chain]);
    trailer.extend(layers_end.into_iter().flat_map(|end| end.get().to_le_bytes()));
    trailer.extend(xxh3_64_with_seed(&trailer, header_checksum).to_le_bytes());
    trailer
}

/// Bytes of a file in which `blocks_end` bytes come before the trailer.
pub(super) const fn file_bytes(blocks_end: u64, has_layers: bool) -> u64 {
    blocks_end + (TRAILER_BYTES + if has_layers { WORD_BYTES } else { 0 }) as u64
}

/// What comes before a run's entries, without the name.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(super) struct RunHeader {
    pub(super) lsn: Lsn,
    pub(super) head: u64,
    pub(super) first: u64,
    pub(super) entries: u32,
    pub(super) name_bytes: u16,
    pub(super) cold_words: u16,
}

impl RunHeader {
    /// The item that has the LSN of the last erasure record. No shard has its head.
    pub(super) fn erasure(lsn: Lsn) -> RunHeader {
        RunHeader { lsn, head: u64::MAX - 2, first: 0, entries: 0, name_bytes: 0, cold_words: 0 }
    }

    pub(super) fn encode(&self) -> Vec<u8> {
        let lengths =
            u64::from(self.entries) | u64::from(self.name_bytes) << 32 | u64::from(self.cold_words) << 48;
        words([self.lsn.get(), self.head, self.first, lengths])
    }

    pub(super) fn decode(bytes: &[u8; RUN_HEADER_BYTES]) -> RunHeader {
        let lengths = word(bytes, 24);
        RunHeader {
            lsn: Lsn::new(word(bytes, 0)),
            head: word(bytes, 8),
            first: word(bytes, 16),
            entries: lengths as u32,
            name_bytes: (lengths >> 32) as u16,
            cold_words: (lengths >> 48) as u16,
        }
    }
}

/// A checkpoint file whose header, history, trailer and length are verified.
pub(super) struct Opened {
    pub(super) file: File,
    pub(super) format: LogFormat,
    pub(super) layers_end: Option<Lsn>,
    pub(super) metadata: Metadata,
    pub(super) info: Info,
    pub(super) header_checksum: u64,
    /// Where the first block begins.
    pub(super) blocks: u64,
    /// Where the trailer begins.
    pub(super) trailer: u64,
    /// The last block's checksum, according to the trailer.
    pub(super) chain: u64,
}

impl Opened {
    pub(super) fn open(path: &Path) -> Result<Opened, OpenError> {
        let bad = |offset, what| corrupt(path, offset, what);
        let file = File::open(path).map_err(FileError::of("open", path))?;
        let bytes = file.metadata().map_err(FileError::of("inspect", path))?.len();
        let read =
            |buffer: &mut [u8], at| file.read_exact_at(buffer, at).map_err(FileError::of("read", path));

        if bytes < (HEADER_BYTES + TRAILER_BYTES) as u64 {
            return Err(bad(bytes, CheckpointFlaw::Short));
        }
        let mut block = [0; HEADER_BYTES];
        read(&mut block, 0)?;
        let header = Header::decode(&block, path)?;

        let mut trailer = vec![0; file_bytes(0, header.has_layers) as usize];
        let trailer_at = bytes - trailer.len() as u64;
        if trailer_at < HEADER_BYTES as u64 {
            return Err(bad(bytes, CheckpointFlaw::Short));
        }
        read(&mut trailer, trailer_at)?;
        let (content, checksum) = trailer.split_at(trailer.len() - WORD_BYTES);
        if content[..TRAILER_MAGIC.len()] != TRAILER_MAGIC
            || xxh3_64_with_seed(content, header.checksum) != word(checksum, 0)
        {
            return Err(bad(trailer_at, CheckpointFlaw::Trailer));
        }
        let field = |i: usize| word(&trailer, i * WORD_BYTES);
        if field(1) != bytes {
            return Err(bad(trailer_at, CheckpointFlaw::Length { found: bytes, expected: field(1) }));
        }

        let history_at = HEADER_BYTES as u64;
        // The file's length bounds the allocation.
        let history_bytes = header.epochs.checked_mul(EPOCH_BYTES as u64);
        let history_bytes =
            history_bytes
                .filter(|history_bytes| *history_bytes <= trailer_at - history_at)
                .ok_or_else(|| bad(EPOCHS_AT as u64, CheckpointFlaw::Content("invalid history length")))?;
        let mut history = vec![0; history_bytes as usize];
        read(&mut history, history_at)?;
        let Header { format, from, created, checksum, .. } = header;
        let layers_end = header.has_layers.then(|| Lsn::new(field(7)));
        let metadata = header.with_history(&history, path)?;
        let whole = Lsn::new(field(2));
        if !from.lsn.is_possible()
            || !whole.is_possible()
            || format.meta_since.max(format.format_4_since) > Some(whole)
            || layers_end.is_some_and(|end| end > whole || !end.is_possible())
        {
            return Err(bad(
                FROM_AT as u64,
                CheckpointFlaw::Content("invalid start LSN or consistency point"),
            ));
        }
        Ok(Opened {
            file,
            format,
            layers_end,
            metadata,
            info: Info {
                path: path.to_owned(),
                from,
                whole,
                bytes,
                shards: field(3),
                entries: field(4),
                data_bytes: field(5),
                created,
            },
            header_checksum: checksum,
            blocks: history_at + history_bytes,
            trailer: trailer_at,
            chain: field(6),
        })
    }
}

/// Decodes the header and history from the first bytes of a checkpoint, which errors call `path`. Returns `None` if
/// more bytes are needed.
pub fn inspect_prefix(path: &Path, prefix: &[u8]) -> Result<Option<Metadata>, OpenError> {
    let Some((block, rest)) = prefix.split_first_chunk() else { return Ok(None) };
    let header = Header::decode(block, path)?;
    let history = rest.get(..(header.epochs as usize).saturating_mul(EPOCH_BYTES));
    history.map(|history| header.with_history(history, path)).transpose()
}

fn decode_epoch(bytes: &[u8; EPOCH_BYTES]) -> EpochStart {
    let start = EpochStart {
        epoch: Epoch::new(word(bytes, 0)),
        start: Lsn::new(word(bytes, 8)),
        previous_end: Lsn::new(word(bytes, 16)),
        previous_chain: word(bytes, 24),
        lease_ms: 0,
        node: Uuid::from_bytes(bytemuck::cast([word(bytes, 40), word(bytes, 48)])),
        id: None,
    };
    with_stored_lease(start, word(bytes, 32))
}

struct Header {
    has_layers: bool,
    format: LogFormat,
    cluster: String,
    cluster_id: Uuid,
    segment_bytes: u64,
    from: LastRecord,
    created: u64,
    epochs: u64,
    history_hash: u64,
    checksum: u64,
}

impl Header {
    /// Verifies and decodes the history that follows this header.
    fn with_history(self, bytes: &[u8], path: &Path) -> Result<Metadata, OpenError> {
        let Header { cluster, cluster_id, segment_bytes, from, history_hash, .. } = self;
        if xxh3_64(bytes) != history_hash {
            return Err(corrupt(path, HEADER_BYTES as u64, CheckpointFlaw::Checksum));
        }
        let history = History(bytes.as_chunks().0.iter().map(decode_epoch).collect());
        if !history.is_valid(segment_bytes) {
            return Err(corrupt(
                path,
                HEADER_BYTES as u64,
                CheckpointFlaw::Content("inconsistent epoch history"),
            ));
        }
        Ok(Metadata { cluster, cluster_id, segment_bytes, history, from })
    }

    /// Checks the version before the checksum, which a later version may store elsewhere.
    fn decode(block: &[u8; HEADER_BYTES], path: &Path) -> Result<Header, OpenError> {
        let bad = |offset: usize, what| corrupt(path, offset as u64, what);
        if block[..MAGIC.len()] != MAGIC {
            return Err(bad(0, CheckpointFlaw::Magic));
        }
        let checksum = word(block, CHECKSUM_AT);
        let version = half(block, VERSION_AT);
        match version {
            1..=VERSION if xxh3_64(&block[..CHECKSUM_AT]) == checksum => {}
            found if found > VERSION => {
                return Err(OpenError::Version { file: path.to_owned(), found, known: VERSION });
            }
            _ => return Err(bad(0, CheckpointFlaw::Checksum)),
        }
        let mut format = LogFormat::default();
        (format.meta_since, format.has_commits) =
            match (Lsn::new(word(block, META_SINCE_AT)), word(block, HAS_COMMITS_AT)) {
                _ if version < formats::ENTRY_META => (None, version == formats::COMMITS),
                (since, flag @ 0..=1) if since.is_possible() => (Some(since), flag == 1),
                _ => return Err(bad(META_SINCE_AT, CheckpointFlaw::Content("invalid log format"))),
            };
        format.format_4_since = match Lsn::new(word(block, FORMAT_4_SINCE_AT)) {
            _ if version < formats::EPOCH_IDS => None,
            since if since.is_possible() && format.meta_since <= Some(since) => Some(since),
            _ => return Err(bad(FORMAT_4_SINCE_AT, CheckpointFlaw::Content("invalid log format"))),
        };
        let has_layers = match word(block, HAS_LAYERS_AT) {
            _ if version < formats::ENTRY_META => false,
            flag @ 0..=1 => flag == 1,
            _ => return Err(bad(HAS_LAYERS_AT, CheckpointFlaw::Content("invalid log format"))),
        };
        let name = block[NAME_AT..META_SINCE_AT].get(..half(block, NAME_BYTES_AT) as usize);
        let cluster = name.and_then(|name| std::str::from_utf8(name).ok()).filter(|name| !name.is_empty());
        let cluster =
            cluster.ok_or_else(|| bad(NAME_AT, CheckpointFlaw::Content("invalid cluster name")))?.to_owned();
        let segment_bytes = word(block, SEGMENT_BYTES_AT);
        if !valid_segment_bytes(segment_bytes) {
            return Err(bad(SEGMENT_BYTES_AT, CheckpointFlaw::Content("invalid segment size")));
        }
        let cluster_id = block[CLUSTER_ID_AT..SEGMENT_BYTES_AT].first_chunk().copied();
        Ok(Header {
            has_layers,
            format,
            cluster,
            cluster_id: Uuid::from_bytes(cluster_id.expect("the cluster id has 16 bytes")),
            segment_bytes,
            from: LastRecord {
                lsn: Lsn::new(word(block, FROM_AT)),
                start: Lsn::new(word(block, FROM_AT + WORD_BYTES)),
                chain: word(block, FROM_AT + 2 * WORD_BYTES),
                epoch: Epoch::new(word(block, FROM_AT + 3 * WORD_BYTES)),
                time_ms: word(block, FROM_AT + 4 * WORD_BYTES),
            },
            created: word(block, CREATED_AT),
            epochs: word(block, EPOCHS_AT),
            history_hash: word(block, HISTORY_HASH_AT),
            checksum,
        })
    }
}

fn words<const N: usize>(words: [u64; N]) -> Vec<u8> {
    words.into_iter().flat_map(u64::to_le_bytes).collect()
}

pub(super) fn word(bytes: &[u8], at: usize) -> u64 {
    u64::from_le_bytes(*bytes[at..].first_chunk().expect("the word is within bounds"))
}

pub(super) fn half(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes(*bytes[at..].first_chunk().expect("the half word is within bounds"))
}
