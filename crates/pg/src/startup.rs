//! Connection start-up: protocol negotiation, authentication and the initial parameters.

use std::io;
use std::sync::Arc;

use headwater_node::Gate;
use headwater_node::Refusal;
use headwater_protocol::{Consistency, Error};
use headwater_security::{Guard, Principal};
use pgwire::messages::response::{ReadyForQuery, TransactionStatus};
use pgwire::messages::startup::{
    Authentication, BackendKeyData, NegotiateProtocolVersion, ParameterStatus, PasswordMessageFamily,
    SecretKey, Startup,
};
use pgwire::messages::{PgWireBackendMessage, PgWireFrontendMessage};

use crate::cancel::{CancelRegistry, Cancellable};
use crate::error::{SqlError, sqlstate};
use crate::node::{Node, Shared};
use crate::session::{SERVER_VERSION, Session};
use crate::settings::{REPORTED, Settings, on_off};
use crate::store::Store;
use crate::wire::{Incoming, Wire};

/// What the handshake needs to authenticate a client and create its session.
pub(crate) struct StartupContext {
    pub(crate) shared: Arc<Shared>,
    pub(crate) guard: Guard,
    /// Maximum message size after authentication.
    pub(crate) message_bytes_max: usize,
    pub(crate) sessions: CancelRegistry,
}

const SCRAM: &str = "SCRAM-SHA-256";

/// The result of a successful handshake.
pub(crate) enum Arrival {
    /// A session, whose statements can be cancelled until the second field is dropped.
    Session(Box<Session>, Cancellable),
    /// The client sent a `CancelRequest`, or has left.
    Closed,
}

/// Runs the handshake. The caller sends an inner error to the client, and closes the connection.
///
/// A connection with a `refusal` can only cancel a statement.
pub(crate) async fn welcome(
    wire: &mut Wire,
    is_of_this_host: bool,
    refusal: Option<Refusal>,
    context: &StartupContext,
) -> io::Result<Result<Arrival, SqlError>> {
    let startup = match wire.next().await? {
        Some(Incoming::Message(PgWireFrontendMessage::Startup(startup), _)) => startup,
        Some(Incoming::Message(PgWireFrontendMessage::CancelRequest(cancel), _)) => {
            context.sessions.cancel(cancel.pid, &cancel.secret_key);
            return Ok(Ok(Arrival::Closed));
        }
        Some(Incoming::Garbled(why)) => return Ok(Err(SqlError::new(sqlstate::PROTOCOL_VIOLATION, why))),
        _ => return Ok(Ok(Arrival::Closed)),
    };
    wire.has_started();
    // `pg_isready` takes any authentication message to mean that the node is ready.
    if !has_role(context) {
        return Ok(Err(Error::Stopping.into()));
    }
    if let Some(refusal) = refusal {
        let why = SqlError::new(sqlstate::TOO_MANY_CONNECTIONS, "sorry, too many clients already");
        return Ok(Err(why.detail(refusal.report()).hint("Close idle connections, or retry later.")));
    }
    if context.guard.certificate.is_some() && !wire.is_encrypted() && !is_of_this_host {
        let why = SqlError::new(sqlstate::NOT_AUTHORIZED, "connections from other hosts must be encrypted");
        return Ok(Err(why.hint("Connect with sslmode=require.")));
    }
    negotiate(wire, &startup);
    let mut settings = Settings::default();
    if let Err(error) = settings.start(&startup.parameters) {
        return Ok(Err(error));
    }
    let Some(user) = startup.parameters.get("user").cloned() else {
        return Ok(Err(SqlError::new(
            sqlstate::NOT_AUTHORIZED,
            "no PostgreSQL user name specified in startup packet",
        )));
    };
    let principal = match authenticate(wire, &context.guard, &user).await? {
        Ok(Some(principal)) => principal,
        Ok(None) => return Ok(Ok(Arrival::Closed)),
        Err(error) => return Ok(Err(error)),
    };

    let gate = Gate::new(Some(principal.into()), wire.account.clone()).until_revoked(&context.guard);
    let (id, secret, cancellable) = context.sessions.cancellable();
    let database =
        startup.parameters.get("database").filter(|name| !name.is_empty()).unwrap_or(&user).clone();
    let node = Node::new(context.shared.clone(), gate, cancellable.cancel.clone(), database);
    let mut session = Session::new(node, settings, user, Store::new(context.message_bytes_max));
    // The role may have ended during authentication. libpq tries its next host only after an error before `Ok`.
    if !has_role(context) {
        return Ok(Err(Error::Stopping.into()));
    }
    let is_read_only = match session.node.is_read_only().await {
        Ok(is_read_only) => is_read_only,
        Err(error) => return Ok(Err(error)),
    };
    wire.put(PgWireBackendMessage::Authentication(Authentication::Ok));
    wire.message_bytes_max = context.message_bytes_max;
    if session.node.is_rw {
        // This selects the database. After a failure, and on an RO, the first statement on a table does.
        let _ = session.node.load_catalog(Consistency::Eventual).await;
    }
    let mut tell = |name: &str, value: &str| {
        wire.put(PgWireBackendMessage::ParameterStatus(ParameterStatus::new(name.into(), value.into())));
    };
    for (name, value) in REPORTED.into_iter().filter_map(|name| session.settings.get(name)) {
        tell(name, value);
    }
    for (name, value) in [
        ("server_version", SERVER_VERSION),
        ("server_encoding", "UTF8"),
        ("integer_datetimes", "on"),
        ("is_superuser", "off"),
        ("session_authorization", &session.user),
        // By this a client with several addresses finds the one that takes writes, or one that does not.
        ("in_hot_standby", on_off(is_read_only)),
    ] {
        tell(name, value);
    }
    wire.put(PgWireBackendMessage::BackendKeyData(BackendKeyData::new(id, SecretKey::I32(secret))));
    wire.put(PgWireBackendMessage::ReadyForQuery(ReadyForQuery::new(TransactionStatus::Idle)));
    Ok(Ok(Arrival::Session(Box::new(session), cancellable)))
}

fn has_role(context: &StartupContext) -> bool {
    context.shared.current.role_stop().is_some_and(|role| !role.is_stopped())
}

/// Says so if the client wants more of the protocol than there is.
fn negotiate(wire: &mut Wire, startup: &Startup) {
    let extensions = startup.parameters.keys().filter(|name| name.starts_with("_pq_."));
    let extensions: Vec<String> = extensions.cloned().collect();
    if startup.protocol_number_minor > 0 || !extensions.is_empty() {
        let newest = NegotiateProtocolVersion::new(Startup::PROTOCOL_VERSION_3_0, extensions);
        wire.put(PgWireBackendMessage::NegotiateProtocolVersion(newest));
    }
}

/// Asks for the secret, if anybody is; none if he leaves.
async fn authenticate(
    wire: &mut Wire,
    guard: &Guard,
    user: &str,
) -> io::Result<Result<Option<Principal>, SqlError>> {
    let Some(users) = &guard.users else { return Ok(Ok(Some(Principal::unrestricted()))) };
    let wrong = || {
        SqlError::new(sqlstate::WRONG_PASSWORD, format!("password authentication failed for user \"{user}\""))
    };
    let garbled = || SqlError::new(sqlstate::PROTOCOL_VIOLATION, "expected a SCRAM-SHA-256 response");

    wire.put(PgWireBackendMessage::Authentication(Authentication::SASL(vec![SCRAM.into()])));
    let Some(first) = answer(wire).await? else { return Ok(Ok(None)) };
    let Ok(first) = first.into_sasl_initial_response() else { return Ok(Err(garbled())) };
    let (SCRAM, Some(data)) = (&*first.auth_method, first.data) else { return Ok(Err(garbled())) };
    let Ok((server_first, challenge)) = users.challenge(user, &data) else { return Ok(Err(wrong())) };

    wire.put(PgWireBackendMessage::Authentication(Authentication::SASLContinue(server_first.into())));
    let Some(last) = answer(wire).await? else { return Ok(Ok(None)) };
    let Ok(last) = last.into_sasl_response() else { return Ok(Err(garbled())) };
    let Ok((server_final, principal)) = challenge.answered(&last.data) else { return Ok(Err(wrong())) };
    wire.put(PgWireBackendMessage::Authentication(Authentication::SASLFinal(server_final.into())));
    Ok(Ok(Some(principal)))
}

/// Sends what waits, and gives the answer; none if it is not one.
async fn answer(wire: &mut Wire) -> io::Result<Option<PasswordMessageFamily>> {
    wire.flush().await?;
    match wire.next().await? {
        Some(Incoming::Message(PgWireFrontendMessage::PasswordMessageFamily(answer), _)) => Ok(Some(answer)),
        _ => Ok(None),
    }
}
