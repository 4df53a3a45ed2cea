//! A node that joins an existing cluster if its data directory is empty.

fn main() -> std::process::ExitCode {
    headwater_node::config::set_version(headwater_version::version!(etcd, otlp, s3, verbs));
    headwater_server::main(headwater_server::Program::Ro)
}
