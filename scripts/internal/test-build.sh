# shellcheck shell=bash
# The setting that every build of tests shares. With another value, Cargo compiles AWS-LC and all that depends on it again.

# AWS-LC then takes its seed from the kernel alone. Measuring CPU jitter is slow, and tests start thousands of processes.
export AWS_LC_SYS_NO_JITTER_ENTROPY=1
