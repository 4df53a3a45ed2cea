//! Superseded public items. The product does not call them.

use headwater_node::Host;
use tokio::net::TcpListener;

#[deprecated(note = "use `listen`")]
#[doc(hidden)]
pub fn serve(listener: TcpListener, host: &Host) -> impl Future<Output = ()> + Send + 'static {
    crate::listen(listener, host, None)
}
