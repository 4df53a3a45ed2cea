//! `rw-node` without the parts of the write path that the environment variable `LEFT_OUT` names. For benchmarks only.

fn main() -> std::process::ExitCode {
    headwater_server::main(headwater_server::Program::Rw)
}
