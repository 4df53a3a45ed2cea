//! The endpoint of the native protocol. Like those for HTTP and SQL, it turns messages into [requests](crate::request).

mod acceptor;
pub(crate) mod codec;
pub(crate) mod held_port;
mod listener;
pub(crate) mod session;
