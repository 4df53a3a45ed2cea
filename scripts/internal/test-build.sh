# shellcheck shell=bash
# The settings that every build of tests shares. The scripts run in the root of the checkout.

# AWS-LC then takes its seed from the kernel alone. Measuring CPU jitter is slow, and tests start thousands of processes.
# With another value, Cargo compiles AWS-LC and all that depends on it again.
export AWS_LC_SYS_NO_JITTER_ENTROPY=1

# It only saves time, so a wrapper that the user has chosen takes precedence.
export RUSTC_WRAPPER=${RUSTC_WRAPPER:-$PWD/scripts/internal/rustc-for-tests}
