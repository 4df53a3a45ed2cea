//! Released items that have been superseded.

use headwater_node::Host;
use tokio::net::TcpListener;

use crate::{Options, listen};

#[doc(hidden)]
#[deprecated(note = "use `listen`")]
pub fn serve(
    listener: TcpListener,
    host: &Host,
    entry_bytes_max: usize,
) -> impl Future<Output = ()> + Send + use<> {
    listen(listener, host, Options::new(entry_bytes_max))
}
