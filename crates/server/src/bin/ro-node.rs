//! A node that joins a cluster where its data directory is empty.

fn main() -> std::process::ExitCode {
    headwater_server::main(headwater_server::Program::Ro)
}
