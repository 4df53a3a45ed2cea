//! `ro-node` whose strong reads leave out what the environment's `LEFT_OUT` names: to measure what it is worth, and for nothing else.

fn main() -> std::process::ExitCode {
    headwater_server::main(headwater_server::Program::Ro)
}
