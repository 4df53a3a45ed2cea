//! Posts writes, transfers and doorbells, and registers the memory that transfers read in place.

use std::io;
use std::sync::Arc;

use super::queue::Operation;
use super::queue_pair::{Registration, Usage};
use super::{Shared, memlock};
use crate::error::LinkError;
use crate::{Post, Region, Source, Transfer, TransferId};

impl Shared {
    /// Posts `first`, if any, and then `posts`. They form one chain unless the queue fills up.
    pub(super) fn post(
        &self,
        first: Option<Operation<'_>>,
        posts: &[Post<'_>],
    ) -> Result<TransferId, LinkError> {
        posts.iter().try_for_each(|post| self.operation(*post).map(drop))?;
        // All of `posts` are valid, so `operation` now fails only on a closed link. That drops no post silently: the
        // iterator runs in `with_queue`, which rejects a closed link and holds the lock that closing needs.
        let rest = posts.iter().map_while(|post| self.operation(*post).ok());
        let mut operations = first.into_iter().chain(rest).peekable();
        loop {
            let (is_done, id) = self.with_queue(|queue| {
                queue.post_chain(&mut operations)?;
                Ok((operations.peek().is_none(), queue.last_transfer()))
            })?;
            if is_done {
                return Ok(id);
            }
            self.wait_for_capacity()?;
        }
    }

    pub(super) fn transfer(
        &self,
        transfer: Transfer<'_>,
        then: &[Post<'_>],
        buffer: &mut Vec<u64>,
    ) -> Result<TransferId, LinkError> {
        let (_, remote) = self.region(transfer.region)?;
        remote.extent.allows_write(transfer.at_word, transfer.source.words())?;
        let first = match transfer.source {
            Source::Memory(memory) => Operation::Transfer { to: remote.start.plus(transfer.at_word), memory },
            // Read the file into `buffer`. A read into the staging memory would hold the queue's lock during disk I/O.
            Source::File { .. } => self.operation(transfer.buffered(buffer)?)?,
        };
        self.post(Some(first), then)
    }

    /// Registers `region` for local reads only, so the peer gains no access to it.
    ///
    /// Each link has its own protection domain, which keeps one peer out of another's regions. A region is
    /// therefore registered once per link. Its pages are pinned once, but every registration counts toward
    /// RLIMIT_MEMLOCK. Under a finite limit, a source could take what a later link needs, so none is registered.
    pub(super) fn register_source(&self, region: &Arc<Region>) -> Result<(), LinkError> {
        let (is_known, domain) =
            self.with_queue(|queue| Ok((queue.has_source(region.words()), queue.domain())))?;
        if is_known {
            return Ok(());
        }
        if let limit @ Some(_) = memlock::limit()
            && !memlock::is_exempt()
        {
            let source = Arc::new(io::Error::other("sending in place requires unlimited locked memory"));
            return Err(LinkError::Locked { bytes: size_of_val(region.words()), limit, source });
        }
        let source = Registration::new(&domain, region.clone(), Usage::Source)
            .map_err(LinkError::io("register memory with the RDMA device"))?;
        self.with_queue(|queue| {
            queue.add_source(source);
            Ok(())
        })
    }

    /// Checks `post` against what the peer has exported.
    fn operation<'a>(&self, post: Post<'a>) -> Result<Operation<'a>, LinkError> {
        match post {
            Post::Write { region, at_word, words } => {
                let (_, remote) = self.region(region)?;
                remote.extent.allows_write(at_word, words.len())?;
                Ok(Operation::Write { to: remote.start.plus(at_word), words })
            }
            Post::Ring { region } => {
                let (index, remote) = self.region(region)?;
                remote.extent.allows_ring()?;
                Ok(Operation::Ring { index })
            }
        }
    }
}
