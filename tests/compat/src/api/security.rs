//! The API of `headwater-security`.

use std::fmt::Debug;
use std::io::{self, Read, Write};
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use headwater_protocol::Error;
use headwater_protocol::frame::Versions;
use headwater_protocol::request::Request;
use headwater_security::{
    Certificate, Challenge, GreetingError, Guard, Identity, NODE, Principal, Role, SecurityError, User,
    Users, Wire, WrongSecret, greet, greet_blocking, into_wire, is_of_this_host, take,
};
use serde::Serialize;
use serde::de::DeserializeOwned;
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::TcpStream;
use tokio_rustls::{TlsAcceptor, TlsStream};

type Stream = headwater_security::Stream<TcpStream>;

structs! {
    Guard { users: Option<Arc<Users>>, certificate: Option<Certificate> }
    Principal { name: String, role: Role, shards: String }
    SecurityError { path: PathBuf, why: String }
}

enums! {
    GreetingError { Io(a: io::Error), Stranger(a: String), Version(a: Versions), NotAdmitted(a: String) }
    Role { Reader, Writer, Admin }
    Stream { Plain(a: TcpStream), Encrypted(a: Box<TlsStream<TcpStream>>) }
}

traits! {
    GreetingError: std::error::Error, From<io::Error>;
    Guard: Clone, Default;
    Identity: Clone, Default, Debug;
    Role: Copy, Ord, Debug, Serialize, DeserializeOwned;
    Principal: Clone, Eq, Debug;
    Stream: AsyncRead, AsyncWrite;
    Certificate: Clone;
    Users: ;
    User: Clone, Debug, Serialize, DeserializeOwned;
    Challenge: ;
    WrongSecret: Copy, std::error::Error;
    SecurityError: std::error::Error;
    Wire: From<std::net::TcpStream>, Read, Write;
}

functions! {
    greet_blocking(stream: std::net::TcpStream, address: &str, protocol: [u8; 8], identity: &Identity)
        -> Result<Wire, GreetingError>;
    Guard::flags(this: &Guard, stream: &Stream, peer: SocketAddr, theirs: &[u8; 16])
        -> (u8, Result<(), &'static str>);
    is_of_this_host(socket: &TcpStream, peer: SocketAddr) -> bool;
    into_wire(stream: Stream) -> io::Result<Wire>;
    Identity::user(this: Identity, name: &str, secret: &str) -> Identity;
    Identity::node(this: Identity, secret: &Path) -> Result<Identity, SecurityError>;
    Identity::trusting(this: Identity, authorities: &Path) -> Result<Identity, SecurityError>;
    Principal::anybody() -> Principal;
    Principal::may_attach(this: &Principal) -> bool;
    Principal::permits(this: &Principal, request: &Request) -> Result<(), Error>;
    Role::name(this: Role) -> &'static str;
    Certificate::open(chain: &Path, key: &Path) -> Result<Certificate, SecurityError>;
    Certificate::acceptor(this: &Certificate, protocols: &[&str]) -> TlsAcceptor;
    Users::open(list: Option<&Path>, secret: &Path) -> Result<Users, SecurityError>;
    Users::find(this: &Users, name: &str) -> (_, Option<Principal>);
    Users::check(this: &Users, name: &str, secret: &str) -> Result<Principal, WrongSecret>;
    Users::challenge(this: &Users, name: &str, client_first: &[u8])
        -> Result<(String, Challenge), WrongSecret>;
    Challenge::answered(this: Challenge, client_final: &[u8]) -> Result<(String, Principal), WrongSecret>;
    User::new(role: Role, shards: &str, secret: &str) -> User;
    Wire::socket(this: &Wire) -> &std::net::TcpStream;
    Wire::shutdown(this: &Wire) -> io::Result<()>;
}

functions! {
    async:
    greet(stream: TcpStream, address: &str, protocol: [u8; 8], identity: &Identity)
        -> Result<Stream, GreetingError>;
    Guard::log_in(this: &Guard, stream: &mut Stream) -> io::Result<Principal>;
    take(stream: TcpStream, tls: Option<&TlsAcceptor>) -> io::Result<Stream>;
}

constants! {
    &str: NODE;
}

const _: WrongSecret = WrongSecret;
