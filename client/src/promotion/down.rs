//! Finds out whether a node's process has ended (F4).

use std::io;
use std::time::Duration;

use tokio::net::{TcpStream, lookup_host};
use tokio::time::timeout;

/// How long a host name lookup may take. Each dead name server costs 5 s.
const LOOKUP_TIMEOUT: Duration = Duration::from_secs(15);
const CONNECT_TIMEOUT: Duration = Duration::from_secs(3);

/// Succeeds if `address` refuses connections, and otherwise says what happened instead. A node keeps its port open from
/// before it serves until it exits, so a refusal shows that it is down.
pub async fn check_down(address: &str) -> Result<(), String> {
    match connect(address).await {
        Err(error) if error.kind() == io::ErrorKind::ConnectionRefused => Ok(()),
        Err(error) => Err(error.to_string()),
        Ok(_) => Err("it accepts connections but does not respond".into()),
    }
}

/// Looks the name up afresh: a refusal at a node's previous address proves nothing.
async fn connect(address: &str) -> io::Result<TcpStream> {
    let timed_out = |step| io::Error::new(io::ErrorKind::TimedOut, format!("the {step} timed out"));
    let found =
        timeout(LOOKUP_TIMEOUT, lookup_host(address)).await.map_err(|_| timed_out("name lookup"))??;
    let found = Vec::from_iter(found);
    timeout(CONNECT_TIMEOUT, TcpStream::connect(&found[..])).await.map_err(|_| timed_out("connection"))?
}
