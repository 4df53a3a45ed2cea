//! `simulate`: whole clusters in one process, on a simulated kernel, from a seed.

#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod kernel;
#[cfg(all(target_os = "linux", target_arch = "x86_64"))]
mod simulate;

use std::process::ExitCode;

fn main() -> ExitCode {
    #[cfg(all(target_os = "linux", target_arch = "x86_64"))]
    return simulate::main();
    #[cfg(not(all(target_os = "linux", target_arch = "x86_64")))]
    {
        eprintln!("simulate: unsupported platform; the simulator requires Linux on x86-64");
        ExitCode::FAILURE
    }
}
