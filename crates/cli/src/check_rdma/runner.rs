//! Runs one check in one direction, on a link of its own, and merges the two hosts' results.

use std::cell::{OnceCell, RefCell};
use std::io;
use std::sync::Arc;
use std::sync::mpsc::{self, RecvTimeoutError};
use std::thread;
use std::time::Duration;

use headwater_rdma::{Export, Link};

use super::Host;
use super::checks::{Check, Measured};
use super::control::Control;
use super::links::SetupError;
use super::side::{Fault, Limits, Scratch, Side};

/// The result of a check. Both hosts arrive at the same one, which keeps them in lockstep.
#[derive(PartialEq, Debug)]
pub(super) enum Outcome {
    Passed(Measured),
    Failed(Fault),
    /// The link could not be set up.
    NoLink(String),
}

/// One side's result. The owner measures nothing.
type Verdict = Result<Measured, Fault>;

pub(super) struct Runner<'a> {
    pub(super) control: &'a mut Control,
    pub(super) host: Host,
    pub(super) limits: Limits,
}

impl Runner<'_> {
    /// Both hosts call this. Fails only if the control connection does.
    pub(super) fn run(
        &mut self,
        check: &Check,
        initiator: Host,
        open: impl Fn(Vec<Export>) -> Result<Arc<dyn Link>, SetupError>,
    ) -> io::Result<Outcome> {
        let mut outcome = self.run_once(check, initiator, &open)?;
        for _ in 1..check.links {
            let Outcome::Passed(Measured { rounds, .. }) = outcome else { break };
            outcome = self.run_once(check, initiator, &open)?;
            if let Outcome::Passed(measured) = &mut outcome {
                measured.rounds = measured.rounds.saturating_add(rounds);
            }
        }
        Ok(outcome)
    }

    fn run_once(
        &mut self,
        check: &Check,
        initiator: Host,
        open: impl Fn(Vec<Export>) -> Result<Arc<dyn Link>, SetupError>,
    ) -> io::Result<Outcome> {
        let scratch = Scratch::new().map_err(SetupError::from);
        let opened = scratch.and_then(|scratch| Ok((open(scratch.exports())?, scratch)));
        let ours = opened.as_ref().err().map(ToString::to_string);
        let theirs = self.control.exchange(&ours)?;
        let (Ok((link, scratch)), None) = (opened, &theirs) else {
            let (client, listener) = self.host.order(ours, theirs);
            let errors = [client.map(|e| format!("client: {e}")), listener.map(|e| format!("listener: {e}"))];
            return Ok(Outcome::NoLink(Vec::from_iter(errors.into_iter().flatten()).join("; ")));
        };

        let (control, received) = (RefCell::new(&mut *self.control), OnceCell::new());
        let receive = || control.borrow_mut().receive::<Verdict>();
        let wait_for_peer = || {
            received.get_or_init(receive);
        };
        let side =
            Side { link: &*link, scratch: &scratch, limits: self.limits, wait_for_peer: &wait_for_peer };
        let is_initiator = initiator == self.host;
        let ours = with_watchdog(&*link, self.limits.duration + self.limits.timeout, || match is_initiator {
            true => (check.initiator)(&side),
            false => (check.owner)(&side).map(|()| Measured::default()),
        });
        if ours.is_err() {
            link.close();
        }
        // After a success, the link stays open until the peer has finished too.
        control.borrow_mut().send(&ours)?;
        let theirs = received.into_inner().unwrap_or_else(receive)?;
        Ok(if is_initiator { merge(ours, theirs) } else { merge(theirs, ours) })
    }
}

/// Closes `link` if `body` takes longer than `limit`, which ends every wait of a check.
fn with_watchdog<T>(link: &dyn Link, limit: Duration, body: impl FnOnce() -> T) -> T {
    let (running, ended) = mpsc::channel::<()>();
    thread::scope(|scope| {
        scope.spawn(move || {
            if ended.recv_timeout(limit) == Err(RecvTimeoutError::Timeout) {
                link.close();
            }
        });
        let _running = running;
        body()
    })
}

fn merge(initiator: Verdict, owner: Verdict) -> Outcome {
    match (initiator, owner) {
        (Ok(measured), Ok(_)) => Outcome::Passed(measured),
        // The owner reports what happened to the memory.
        (_, Err(fault @ Fault::Violation(_))) | (Err(fault), Ok(_)) | (Ok(_), Err(fault)) => {
            Outcome::Failed(fault)
        }
        (Err(first), Err(second)) => Outcome::Failed(first.max(second)),
    }
}
