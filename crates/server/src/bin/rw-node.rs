//! A node that begins a cluster where its data directory is empty.

fn main() -> std::process::ExitCode {
    headwater_server::main(headwater_server::Program::Rw)
}
