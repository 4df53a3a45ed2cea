//! A node that joins an existing cluster if its data directory is empty.

fn main() -> std::process::ExitCode {
    headwater_server::main(headwater_server::Program::Ro)
}
