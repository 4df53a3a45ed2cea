//! The follower's transitions: which step follows which event, which node to contact, and how long to pause.
//! It does no I/O and reads no clock.

use std::time::Duration;

use headwater_attach::{AttachError, Peer};
use headwater_replica::Backoff;

use super::FollowError;
use super::link::{EndedLink, Link};

/// The shortest and the longest pause between two handshakes.
const RETRY_MIN: Duration = Duration::from_millis(50);
const RETRY_MAX: Duration = Duration::from_secs(1);

/// What the follower does.
pub(super) enum Step {
    /// Runs a handshake, and adopts the RW's history if the link may be followed.
    Attach,
    /// Receives and applies the log until the link ends.
    Stream(Box<Link>),
    /// Writes the rest of the received log to the disk.
    Flush(EndedLink),
    /// Loads a checkpoint.
    Rebuild(Box<Peer>),
    /// Ends the role with this error, if the log may be quarantined.
    Resynchronize(Box<Peer>, FollowError),
    /// Reports a failed handshake, and waits for up to this long.
    Retry(AttachError, Duration),
    /// Waits for up to this long.
    Pause(Duration),
}

/// How a step has ended.
pub(super) enum Event {
    /// The RW at `rw` continues this node's log.
    Attached { rw: String, link: Box<Link> },
    /// The RW at `rw` lacks the end of this node's log. The next handshake offers less.
    Forked { rw: String },
    /// A promise forbids following that RW.
    Promised,
    /// A redirect or the end of the role has made the handshake obsolete.
    Interrupted,
    /// The handshake has failed.
    Rejected(Box<Peer>, AttachError),
    /// This node's state has records that the RW lacks.
    Diverged(Box<Peer>, FollowError),
    /// The log has diverged, but may not be quarantined yet.
    LogKept,
    /// The disk has no space for what an attach persists.
    DiskFull,
    /// The data does not fit in memory.
    TooSmall,
    /// The link has ended.
    Detached(EndedLink),
    /// The log of a link is on the disk.
    Flushed { lasted: Duration, is_switch: bool },
    /// The state has reached a checkpoint of the RW at `rw`.
    Rebuilt { rw: String },
    /// No checkpoint could be fetched.
    RebuildFailed,
    /// A pause is over.
    Resumed,
}

/// What the transitions remember.
pub(super) struct Machine {
    /// The last known RW, or empty.
    rw: String,
    /// Whether the next handshake goes to a seed address. They alternate with `rw`, which may be gone for good.
    tries_seed: bool,
    /// Whether this node has ever had a log. Until then, a permanent error is taken for a wrong configuration.
    has_log: bool,
    /// Whether the next rebuild tries the archive. Only one per link does, as that checkpoint may be too old as well.
    tries_archive: bool,
    /// The backoff after failed handshakes and rebuilds.
    retry: Backoff,
    /// The backoff after links that lasted no longer than [`RETRY_MAX`].
    short_link: Backoff,
}

impl Machine {
    pub(super) fn new(rw: String, has_log: bool) -> Machine {
        Machine {
            rw,
            tries_seed: false,
            has_log,
            tries_archive: true,
            retry: Backoff::new(RETRY_MIN, RETRY_MAX),
            short_link: Backoff::new(RETRY_MIN, RETRY_MAX),
        }
    }

    /// Where the next handshake goes; `None` for the next seed address.
    pub(super) fn target(&self) -> Option<&str> {
        (!self.tries_seed && !self.rw.is_empty()).then_some(&self.rw)
    }

    pub(super) fn redirect(&mut self, rw: String) {
        (self.rw, self.tries_seed) = (rw, false);
    }

    pub(super) fn may_try_archive(&self) -> bool {
        self.tries_archive
    }

    pub(super) fn take_archive_attempt(&mut self) -> bool {
        std::mem::take(&mut self.tries_archive)
    }

    pub(super) fn next(&mut self, event: Event) -> Result<Step, FollowError> {
        Ok(match event {
            Event::Attached { rw, link } => {
                self.found(rw);
                self.tries_archive = true;
                Step::Stream(link)
            }
            Event::Forked { rw } | Event::Rebuilt { rw } => {
                self.found(rw);
                Step::Attach
            }
            Event::Interrupted | Event::Resumed => Step::Attach,
            Event::Rejected(peer, error) => self.rejected(peer, error)?,
            Event::Diverged(peer, divergence) => Step::Resynchronize(peer, divergence),
            Event::LogKept | Event::DiskFull => Step::Pause(RETRY_MAX),
            Event::TooSmall => Step::Pause(Duration::MAX),
            Event::Promised | Event::RebuildFailed => Step::Pause(self.retry.advance()),
            Event::Detached(ended) => Step::Flush(ended),
            Event::Flushed { lasted, is_switch } => {
                if lasted > RETRY_MAX || is_switch {
                    self.short_link.reset();
                    Step::Attach
                } else {
                    Step::Pause(self.short_link.advance())
                }
            }
        })
    }

    fn found(&mut self, rw: String) {
        self.redirect(rw);
        self.has_log = true;
        self.retry.reset();
    }

    fn rejected(&mut self, peer: Box<Peer>, error: AttachError) -> Result<Step, FollowError> {
        if error.is_too_far_back() {
            return Ok(Step::Rebuild(peer));
        }
        if error.is_divergence() {
            return Ok(Step::Resynchronize(peer, error.into()));
        }
        if error.is_duplicate_id() || (error.is_final() && !self.has_log) {
            return Err(error.into());
        }
        match error.rw().filter(|rw| *rw != peer.rw && *rw != peer.hello.address) {
            Some(hint) => self.redirect(hint.to_owned()),
            None => self.tries_seed = !self.tries_seed,
        }
        Ok(Step::Retry(error, self.retry.advance()))
    }
}

#[cfg(test)]
mod tests;
