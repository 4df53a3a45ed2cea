//! The requests of one promotion attempt, in the order that `headwater_failover::promotion` prescribes.

use std::time::Duration;

use futures_util::StreamExt;
use futures_util::future::{join_all, select_all};
use futures_util::stream::FuturesUnordered;
use headwater_failover::promotion::{Choice, Mode, Promise, Refusal, Request};
use headwater_failover::{NodeRole, NodeView, PromotionAttempt};
use headwater_protocol::ErrorKind;
use headwater_protocol::order::{Obeyed, Order};
use tokio::time::{Instant, sleep, timeout};
use tracing::{info, warn};
use uuid::Uuid;

use super::control_plane::ControlPlane;
use super::down::check_down;
use super::error::{Failure, PromotionError};
use super::report::Promoted;
use crate::ClientError;

/// How long a node may take to respond to a request that does not wait for its disk.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(3);
/// How long a node may take to persist a promise or a promotion, provided that it responds to status requests.
const PERSIST_TIMEOUT: Duration = Duration::from_secs(30);
/// The timeout of the best-effort commands, `Release` and `Follow`.
const BROADCAST_TIMEOUT: Duration = Duration::from_secs(10);
/// The pause between two checks that a node with a pending command still responds.
const LIVENESS_INTERVAL: Duration = Duration::from_millis(500);
/// How long the RW may take to commit its pending writes.
const STEP_DOWN_TIMEOUT: Duration = Duration::from_secs(5);
/// How long an RW that has stepped down may take to ship its log, and to return as an RO.
const HANDOVER_TIMEOUT: Duration = Duration::from_secs(10);
/// How long the candidate may take to serve. It waits for 1.25 leases, and a lease lasts at most 60 s.
const SERVE_TIMEOUT: Duration = Duration::from_secs(90);
/// The shortest interval between two status requests to one node.
const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// What the attempts of one command share.
pub(super) struct Context<'a, P> {
    pub(super) plane: &'a P,
    pub(super) request: &'a Request,
    /// When the RW stepped down; until then, when the command started.
    pub(super) without_rw_since: Instant,
    /// The RW that may have stepped down for this command.
    pub(super) disrupted: Option<Uuid>,
}

pub(super) struct Steps<'c, 'a, P> {
    context: &'c mut Context<'a, P>,
    attempt: PromotionAttempt,
    voters: Vec<NodeView>,
    promises: Vec<Promise>,
    /// The voters that were asked and did not promise, and why.
    failures: Vec<(NodeView, String)>,
}

impl<'c, 'a, P: ControlPlane> Steps<'c, 'a, P> {
    pub(super) fn new(context: &'c mut Context<'a, P>, attempt: PromotionAttempt) -> Self {
        let voters = attempt.voters().cloned().collect();
        Steps { context, attempt, voters, promises: Vec::new(), failures: Vec::new() }
    }

    pub(super) async fn run(mut self) -> Result<(Promoted, String), Failure> {
        // Fail early, before any node changes. Safety depends on the second check, in `appoint`, after the promises.
        check_all_down(self.attempt.must_be_down(self.voters.iter())).await?;
        self.step_down().await?;
        let (choice, rollback_cause) = match self.elect().await {
            Ok(elected) => elected,
            Err(failure) => {
                // Release the nodes that did not respond too: they may still promise.
                self.broadcast(self.voters.iter().collect(), &Order::Release(self.attempt.pledge())).await;
                return Err(failure);
            }
        };
        let promoted = self.complete(&choice).await?;
        let rw = choice.candidate.node;
        let is_back = self.context.disrupted == Some(rw.id);
        match rollback_cause.or(is_back.then(|| "no RO received the whole log".into())) {
            Some(cause) => Err(Failure::Final(PromotionError::Unfinished(format!(
                "the switchover was rolled back, and {} is the RW again with all of its writes. Cause: {cause}",
                rw.name
            )))),
            None => Ok((promoted, rw.address)),
        }
    }

    /// Asks a serving RW to step down, and waits until it has shipped what it can.
    async fn step_down(&mut self) -> Result<(), Failure> {
        let Some(rw) = self.attempt.rw_to_step_down().cloned() else { return Ok(()) };
        let order = Order::StandDown(self.attempt.pledge());
        let sent = Instant::now();
        let response = self.context.plane.command(&rw.address, &order, STEP_DOWN_TIMEOUT).await;
        if !response.as_ref().is_err_and(had_no_effect) {
            self.context.disrupted = Some(rw.id);
        }
        let end = match response {
            Ok(ack) => ack.received,
            Err(error) if error.is_transient() || self.context.request.mode == Mode::Forced => {
                return Ok(self.attempt.rw_unreachable()?);
            }
            Err(error) => return Err(Failure::Transient(error.into())),
        };
        info!(rw = rw.name, end = %end.lsn, "the RW stepped down");
        self.attempt.stepped_down(end);
        // The RW has rejected writes since it received the command.
        self.context.without_rw_since = sent;
        let is_over =
            |node: &NodeView| node.role == NodeRole::Ro && (node.id == rw.id || node.received >= end.lsn);
        let mut polls = vec![Box::pin(self.poll(&rw.address, HANDOVER_TIMEOUT, is_over))];
        for candidate in self.attempt.candidates() {
            polls.push(Box::pin(self.poll(&candidate.address, HANDOVER_TIMEOUT, is_over)));
        }
        select_all(polls).await;
        Ok(())
    }

    /// Makes a node the candidate. Also returns why the attempt was rolled back, if it was (F7).
    /// After an error, no node is or will be this attempt's candidate.
    async fn elect(&mut self) -> Result<(Choice, Option<String>), Failure> {
        self.collect_promises().await?;
        let failure = match self.appoint().await {
            Ok(choice) => return Ok((choice, None)),
            Err(failure) => failure,
        };
        let Some(rw) = self.attempt.previous_rw().cloned() else { return Err(failure) };
        self.poll(&rw.address, HANDOVER_TIMEOUT, |node| node.role != NodeRole::Rw).await;
        if !self.voters.contains(&rw) {
            self.voters.push(rw);
        }
        self.collect_promises().await?;
        let cause = match self.appoint().await {
            Ok(choice) => return Ok((choice, None)),
            Err(failure) => PromotionError::from(failure).to_string(),
        };
        warn!(cause, "rolling the switchover back");
        self.attempt.roll_back();
        Ok((self.appoint().await?, Some(cause)))
    }

    /// Requests the missing promises. `PromotionAttempt::promise_timeout` decides how long to wait for slow voters.
    async fn collect_promises(&mut self) -> Result<(), Refusal> {
        let (mut pending, mut requests) = (Vec::new(), FuturesUnordered::new());
        let (plane, attempt) = (self.context.plane, &self.attempt);
        for voter in &self.voters {
            if self.promises.iter().all(|promise| promise.node.address != voter.address) {
                pending.push(voter);
                requests.push(async move { (voter, request_promise(plane, attempt, voter).await) });
            }
        }
        self.failures.clear();
        while !pending.is_empty() {
            let limit = attempt.promise_timeout(&self.promises, &pending).unwrap_or(Duration::MAX);
            let Ok(Some((voter, response))) = timeout(limit, requests.next()).await else { break };
            pending.retain(|other| other.address != voter.address);
            match response? {
                Ok(promise) => self.promises.push(promise),
                Err(error) => self.failures.push((voter.clone(), error)),
            }
        }
        for voter in pending {
            warn!(ro = voter.name, "continuing without the promise of a slow RO");
            self.failures.push((voter.clone(), "it is still working on its promise".into()));
        }
        // Ties between candidates must not depend on the order of the responses.
        let voters = &self.voters;
        self.promises.sort_by_key(|promise| voters.iter().position(|ro| ro.address == promise.node.address));
        Ok(())
    }

    /// Adds to `refusal` why each voter did not promise. Otherwise the error would suggest that those voters are down.
    fn explain(&self, mut refusal: Refusal) -> Failure {
        match &mut refusal {
            Refusal::NoQuorum { missing, .. } => {
                for (voter, why) in &self.failures {
                    let listed = format!("{} at {}", voter.name, voter.advertised);
                    if let Some(member) = missing.iter_mut().find(|member| **member == listed) {
                        *member = format!("{listed} ({why})");
                    }
                }
            }
            Refusal::NoSuchNode(_) | Refusal::NoCandidate if !self.failures.is_empty() => {
                let reasons =
                    self.failures.iter().map(|(ro, why)| format!("{} did not promise: {why}", ro.name));
                return Failure::Transient(PromotionError::Unfinished(Vec::from_iter(reasons).join("; ")));
            }
            _ => {}
        }
        refusal.into()
    }

    /// Chooses the candidate and sends it the promotion. Fails only if it certainly has not accepted.
    async fn appoint(&self) -> Result<Choice, Failure> {
        let suspects = self.attempt.must_be_down(self.promises.iter().map(|promise| &promise.node));
        check_all_down(suspects).await?;
        let choice = self.attempt.choose(&self.promises).map_err(|refusal| self.explain(refusal))?;
        let (pledge, members) = (self.attempt.pledge(), choice.members.clone());
        let annotations = choice.annotations(pledge.epoch);
        let order = Order::Reign {
            pledge,
            handed_out: choice.handed_out,
            members,
            annotations,
            waited_ms: choice.waited_ms,
        };
        match execute(self.context.plane, &choice.candidate.node.address, order, PERSIST_TIMEOUT).await {
            Err(error) if had_no_effect(&error) => Err(Failure::Transient(error.into())),
            _ => Ok(choice),
        }
    }

    /// Waits until the candidate serves, then redirects the other nodes.
    async fn complete(&self, choice: &Choice) -> Result<Promoted, Failure> {
        let (rw, epoch) = (&choice.candidate.node, self.attempt.pledge().epoch);
        info!(rw = rw.name, %epoch, from = %choice.candidate.last.lsn, "promoted");
        if choice.may_lose_writes {
            warn!(rw = rw.name, %epoch, "the promoted node may lack acknowledged writes");
        }
        for node in &choice.skipped {
            warn!(node, "skipped a more up-to-date node that cannot serve");
        }
        let mut promoted = Promoted {
            may_have_lost_writes: choice.may_lose_writes,
            name: rw.name.clone(),
            address: rw.advertised.clone(),
            epoch,
            from: choice.candidate.last.lsn,
            whole: choice.lossless,
            pledged: self.promises.len(),
            fenced: choice.fenced,
            without_rw_ms: 0,
        };
        if !self.context.request.on_behalf {
            self.await_rw(rw).await?;
            let serving_since = Instant::now();
            let others = self.promises.iter().map(|promise| &promise.node).filter(|ro| *ro != rw).collect();
            let follow = Order::Follow { rw: rw.advertised.clone() };
            let ((), committing_since) =
                tokio::join!(self.broadcast(others, &follow), self.await_commit(choice));
            let pause = committing_since.unwrap_or(serving_since) - self.context.without_rw_since;
            promoted.without_rw_ms = pause.as_millis() as u64;
        }
        Ok(promoted)
    }

    /// Waits until the new RW has committed, which may take the previous one as an RO. Returns when writes resumed, or when
    /// the wait ended. `None` unless this command has interrupted an RW.
    async fn await_commit(&self, choice: &Choice) -> Option<Instant> {
        self.context.disrupted.filter(|_| choice.lossless)?;
        let rw = &choice.candidate.node;
        let epoch = self.attempt.pledge().epoch;
        let has_committed = |node: &NodeView| node.log.committed.is_some_and(|at| at.epoch >= epoch);
        if self.poll(&rw.address, HANDOVER_TIMEOUT, has_committed).await.is_none() {
            warn!(rw = rw.name, "the new RW cannot commit yet; check `headwater status`");
        }
        Some(Instant::now())
    }

    async fn await_rw(&self, rw: &NodeView) -> Result<(), Failure> {
        let epoch = self.attempt.pledge().epoch;
        let unfinished = |what| PromotionError::Unfinished(format!("{} was promoted but {what}", rw.name));
        // Keep waiting while the node reports itself as an RO but may yet take over: the promotion may still be in
        // transit.
        let sent = Instant::now();
        let is_settled = |node: &NodeView| {
            let may_yet = node.promised == epoch && sent.elapsed() < HANDOVER_TIMEOUT;
            node.role == NodeRole::Rw || (node.role == NodeRole::Ro && !may_yet)
        };
        match self.poll(&rw.address, SERVE_TIMEOUT, is_settled).await {
            Some(node) if node.role == NodeRole::Rw && node.epoch.next_term() == epoch.next_term() => Ok(()),
            // Do not release the promises: the candidate may still receive the promotion.
            Some(_) => Err(Failure::Transient(unfinished("did not take over: run the command again"))),
            None => Err(Failure::Final(unfinished("does not serve: check `headwater status`"))),
        }
    }

    /// Sends a best-effort command to all `nodes`. Failures are only logged: safety does not depend on it.
    async fn broadcast(&self, nodes: Vec<&NodeView>, order: &Order) {
        let mut requests = Vec::new();
        for node in &nodes {
            requests.push(execute(self.context.plane, &node.address, order.clone(), BROADCAST_TIMEOUT));
        }
        for (response, node) in join_all(requests).await.into_iter().zip(nodes) {
            if let Err(error) = response {
                warn!(ro = node.name, ?order, %error, "control command failed");
            }
        }
    }

    /// The node at `address` once it meets `condition`; `None` after `limit`.
    async fn poll(
        &self,
        address: &str,
        limit: Duration,
        condition: impl Fn(&NodeView) -> bool,
    ) -> Option<NodeView> {
        let began = Instant::now();
        while began.elapsed() < limit {
            match self.context.plane.view(address, RESPONSE_TIMEOUT).await {
                Ok(node) if condition(&node) => return Some(node),
                // Each request opens a connection, so poll less often as the wait grows.
                _ => sleep(POLL_INTERVAL.max(began.elapsed() / 32)).await,
            }
        }
        None
    }
}

/// Returns the voter's promise, or why it gave none. Fails if the voter belongs to another attempt (F5).
async fn request_promise(
    plane: &impl ControlPlane,
    attempt: &PromotionAttempt,
    voter: &NodeView,
) -> Result<Result<Promise, String>, Refusal> {
    let error = match execute(plane, &voter.address, Order::Pledge(attempt.pledge()), PERSIST_TIMEOUT).await {
        Ok(ack) => match plane.view(&voter.address, RESPONSE_TIMEOUT).await {
            Ok(node) if node.id == voter.id => return Ok(Ok(Promise::new(node, ack.received))),
            Ok(_) => return Ok(Err("its node id has changed".into())),
            Err(error) => error,
        },
        Err(error) => error,
    };
    warn!(ro = voter.name, %error, "an RO did not promise");
    if matches!(error, ClientError::Refused(_)) && had_no_effect(&error) {
        // Check whether a competing attempt caused the refusal. A silent voter may be its candidate, becoming the RW.
        let node = plane.view(&voter.address, RESPONSE_TIMEOUT).await.ok();
        if node.is_none_or(|node| attempt.is_outbid_at(&node)) {
            return Err(Refusal::Contested(voter.name.clone()));
        }
    }
    Ok(Err(error.to_string()))
}

/// Sends a command once, and waits up to `limit` while the node responds to status requests. A shorter timeout
/// and a retry would make a slow disk start over each time.
async fn execute(
    plane: &impl ControlPlane,
    address: &str,
    order: Order,
    limit: Duration,
) -> Result<Obeyed, ClientError> {
    let began = Instant::now();
    let falls_silent = async {
        loop {
            sleep(LIVENESS_INTERVAL).await;
            // A node that refuses new connections can still respond to the command, so allow it `RESPONSE_TIMEOUT`.
            let responds = plane.view(address, RESPONSE_TIMEOUT).await.is_ok();
            if !responds && began.elapsed() >= RESPONSE_TIMEOUT {
                break;
            }
        }
    };
    tokio::select! {
        biased;
        response = plane.command(address, &order, limit) => response,
        // The command may have been executed, so this must not be an error that `had_no_effect`.
        () = falls_silent => {
            Err(ClientError::Timeout { address: address.into(), after: began.elapsed(), in_flight_write: false })
        }
    }
}

/// Whether a failed control command was certainly not executed.
fn had_no_effect(error: &ClientError) -> bool {
    match error {
        ClientError::Refused(error) => error.kind() == ErrorKind::Determinate && !error.is_transient(),
        ClientError::Unreachable { .. }
        | ClientError::NotAdmitted { .. }
        | ClientError::NotHeadwater { .. }
        | ClientError::OtherVersion { .. }
        | ClientError::OtherCluster { .. } => true,
        _ => false,
    }
}

/// Fails unless every address refuses connections (F4).
async fn check_all_down(addresses: Vec<String>) -> Result<(), Failure> {
    for address in addresses {
        if let Err(why) = check_down(&address).await {
            return Err(Failure::Transient(PromotionError::MayBeAlive { address, why }));
        }
    }
    Ok(())
}
