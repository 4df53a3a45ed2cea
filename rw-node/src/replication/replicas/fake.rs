//! An RO for tests: its progress words are written by the test, and its link goes nowhere.

use headwater_protocol::regions::log;
use headwater_rdma::{CloseReason, LinkError, Read, RegionId, Transport};

use super::*;

impl Replica {
    fn fake() -> Arc<Replica> {
        Replica::fake_with(Arc::default())
    }

    /// `committed` receives the commit LSN that a shipper writes.
    pub(crate) fn fake_with(committed: Arc<AtomicU64>) -> Arc<Replica> {
        Arc::new(Replica {
            node: Uuid::new_v4(),
            name: "ro".into(),
            address: String::new(),
            keeps_log: true,
            handshake_revision: 0,
            why: String::new(),
            link: Arc::new(NullLink(AtomicBool::new(false), committed)),
            progress: Region::create("test", progress::WORDS).unwrap(),
            shipped: AtomicU64::new(0),
            from_segments: AtomicBool::new(false),
            last_seen: Mutex::new(Instant::now()),
            confirmed_at: Mutex::default(),
            claims: Mutex::default(),
        })
    }

    pub(crate) fn set_word(&self, word: usize, value: u64) {
        self.progress.words()[word].store(value, Ordering::Release);
    }
}

impl Replicas {
    /// Attaches an RO at LSN 0. `counts` says whether it counts toward the commit quorum.
    pub(crate) fn add_fake(&self, counts: bool) -> Arc<Replica> {
        self.add_replica(Replica::fake(), counts)
    }

    /// Attaches an RO that counts, over a real link.
    pub(crate) fn add_fake_over(&self, link: Arc<dyn Link>) -> Arc<Replica> {
        let mut replica = Replica::fake();
        Arc::get_mut(&mut replica).unwrap().link = link;
        self.add_replica(replica, true)
    }

    fn add_replica(&self, replica: Arc<Replica>, counts: bool) -> Arc<Replica> {
        if counts {
            self.counted.lock().insert(replica.node);
        }
        self.add(&replica).unwrap();
        replica
    }
}

/// A link that discards all writes but the commit LSN.
struct NullLink(AtomicBool, Arc<AtomicU64>);

impl Link for NullLink {
    fn transport(&self) -> Transport {
        Transport::Tcp
    }

    fn write(&self, _: RegionId, at: usize, words: &[u64]) -> Result<(), LinkError> {
        if at == log::EPOCH {
            self.1.store(words[log::FLUSHED - at], Ordering::SeqCst);
        }
        Ok(())
    }

    fn ring(&self, _: RegionId) -> Result<(), LinkError> {
        if self.closed() { Err(LinkError::Closed { why: CloseReason::Here }) } else { Ok(()) }
    }

    fn write_now(&self, _: RegionId, _: usize, _: &[u64]) -> Result<bool, LinkError> {
        Ok(true)
    }

    fn read(&self, region: RegionId, _: usize) -> Read {
        Read::ready(Err(LinkError::NoSuchRegion { region }))
    }

    fn allow_reads_until(&self, _: u64) {}

    fn closed(&self) -> bool {
        self.0.load(Ordering::SeqCst)
    }

    fn close(&self) {
        self.0.store(true, Ordering::SeqCst);
    }
}
