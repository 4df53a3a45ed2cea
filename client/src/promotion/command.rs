//! One promotion command: yields to a competing command, and repeats attempts that fail for a transient reason.

use std::time::Duration;

use headwater_failover::PromotionAttempt;
use headwater_failover::promotion::{Contention, Mode, RESTART_GRACE, Refusal, Request, Survey};
use headwater_protocol::Epoch;
use tokio::time::{Instant, sleep};
use tracing::{debug, warn};
use uuid::Uuid;

use super::control_plane::ControlPlane;
use super::error::{Failure, PromotionError};
use super::report::Promoted;
use super::steps::{Context, Steps};
use crate::timing::STATUS_TIMEOUT;

/// How long another attempt may hold promises before this command outbids it. Safety does not depend on it.
const PROMISED_GRACE: Duration = Duration::from_secs(3);
/// Replaces [`PROMISED_GRACE`] while the other attempt's candidate may be changing roles.
const CANDIDATE_GRACE: Duration = Duration::from_secs(10);
/// A refused attempt is retried for this long, and then once more: a node may have been changing roles.
const REFUSED_RETRY: Duration = Duration::from_secs(1);
/// The retry period while waiting for a slow node, for a candidate to attach, or for a competing command.
const WAITING_RETRY: Duration = Duration::from_secs(8);
/// The retry period once the RW may have stepped down.
const DISRUPTED_RETRY: Duration = Duration::from_secs(20);
/// The retry period while the quorum depends on restarted ROs (F11).
const RESTARTED_RETRY: Duration = RESTART_GRACE.saturating_mul(2);
/// The shortest pause between two surveys.
const PAUSE: Duration = Duration::from_millis(100);

struct Command<'a, P> {
    context: Context<'a, P>,
    /// The epoch that the first survey found. A later term is another command's.
    found: Option<Epoch>,
}

/// Runs a promotion through `plane`. Also returns the address at which `plane` reaches the new RW.
pub async fn run_promotion(
    plane: &impl ControlPlane,
    request: &Request,
) -> Result<(Promoted, String), PromotionError> {
    let began = Instant::now();
    let context = Context { plane, request, without_rw_since: began, disrupted: None };
    let mut command = Command { context, found: None };
    let mut period = Duration::ZERO;
    loop {
        let (age, id) = (began.elapsed(), Uuid::new_v4());
        let failure = match command.attempt(id).await {
            Ok(promoted) => return Ok(promoted),
            Err(failure) => failure,
        };
        if let Failure::Refused(Refusal::Restarted(ro)) = &failure
            && period < RESTARTED_RETRY
        {
            warn!(ro, "an RO has just restarted; waiting for the previous RW");
        }
        let timed_out = began.elapsed() - age >= STATUS_TIMEOUT;
        period = command.retry_period(&failure, timed_out).map_or(Duration::ZERO, |next| next.max(period));
        if age >= period {
            return Err(command.explain(failure));
        }
        debug!(?failure, "promotion attempt aborted; retrying");
        // A random pause, so that competing commands that each got some of the promises do not collide again.
        sleep(PAUSE + Duration::from_millis(id.as_bytes()[0].into())).await;
    }
}

impl<P: ControlPlane> Command<'_, P> {
    async fn attempt(&mut self, id: Uuid) -> Result<(Promoted, String), Failure> {
        let attempt = PromotionAttempt::plan(self.context.request, self.quiet_survey().await?, id)?;
        Steps::new(&mut self.context, attempt).run().await
    }

    /// Surveys the cluster until no other attempt seems to be running (F5).
    async fn quiet_survey(&mut self) -> Result<Survey, Failure> {
        let (mut began, mut promised) = (Instant::now(), Epoch::NONE);
        loop {
            let survey = Survey::new(match self.context.request.mode {
                Mode::Forced => self.context.plane.survey().await,
                _ => self.context.plane.survey_for_promotion().await.map_err(Failure::Final)?,
            });
            if survey.promised() > promised {
                // A new competing attempt has obtained a promise, so restart the grace period.
                (began, promised) = (Instant::now(), survey.promised());
            }
            self.found = self.found.or(Some(survey.epoch()).filter(|epoch| *epoch != Epoch::NONE));
            let grace = match survey.contention(self.found.unwrap_or_default()) {
                Contention::Won(winner) => return Err(Refusal::Lost(winner.name.clone()).into()),
                Contention::Promised => PROMISED_GRACE,
                Contention::CandidateUnknown => CANDIDATE_GRACE,
                _ => Duration::ZERO,
            };
            // An election has already waited for its rivals.
            let skips_grace =
                matches!(self.context.request.mode, Mode::Forced | Mode::Election | Mode::QuorumElection);
            if began.elapsed() >= grace || skips_grace {
                return Ok(survey);
            }
            sleep(PAUSE).await;
        }
    }

    /// For how long from its start the command retries after `failure`; `None` if it ends now.
    fn retry_period(&self, failure: &Failure, timed_out: bool) -> Option<Duration> {
        let mode = self.context.request.mode;
        match failure {
            Failure::Refused(Refusal::Restarted(_)) => Some(RESTARTED_RETRY),
            // A node that promotes itself schedules its own retries.
            _ if matches!(mode, Mode::Election | Mode::QuorumElection | Mode::Recovery | Mode::Resume) => {
                None
            }
            Failure::Final(_)
            | Failure::Refused(Refusal::Lost(_) | Refusal::Ambiguous(..) | Refusal::Forked(..)) => None,
            _ if self.context.disrupted.is_some() => Some(DISRUPTED_RETRY),
            Failure::Refused(
                Refusal::Contested(_) | Refusal::NoRw | Refusal::Detached { by_promise: false, .. },
            ) => Some(WAITING_RETRY),
            _ => Some(if timed_out { WAITING_RETRY } else { REFUSED_RETRY }),
        }
    }

    fn explain(&self, failure: Failure) -> PromotionError {
        if self.context.disrupted.is_none()
            || matches!(failure, Failure::Final(_) | Failure::Refused(Refusal::Lost(_)))
        {
            return failure.into();
        }
        PromotionError::Unfinished(format!(
            "{}. The RW may have stepped down; it takes its role back when enough members respond. \
             Check `headwater status`",
            PromotionError::from(failure)
        ))
    }
}
