# shellcheck shell=bash
# What the scripts that build tests share. They run in the root of the checkout.

target=$(realpath -m "${CARGO_TARGET_DIR:-target}")
mkdir -p "$target"
# Where scripts/install-deps puts Node.js and cargo-deny if the system's are missing or too old, and unpacks programs for
# a user without root.
PATH=$target/nodejs/bin:$target/cargo-deny/bin:$PATH:$target/tools/bin
features=(--features verbs)
# Test this tree, whatever the caller selected.
unset TEST_PROGRAMS
# shellcheck source=scripts/internal/test-build.sh
. scripts/internal/test-build.sh

# The tests that scripts/test leaves to scripts/check: models, the simulation, the long randomized runs, browsers and
# Schemathesis.
# shellcheck disable=SC2034
analysis_tests='^tests/(model|simulation)/|^tests/cluster (chaos|mixed_load|page|openapi)::'

# The options of scripts/install-deps for the servers and tools that the cluster tests start.
# shellcheck disable=SC2034
cluster_tools=(--btrfs --etcd --postgres --prometheus --s3 --strace)

# measured COMMAND...: runs it, and prints its CPU time.
measured() {
    local TIMEFORMAT="$* took %0R s, with %0U s of user and %0S s of system CPU time"
    time "$@"
}

step() { printf '\n== %s (%d s)\n' "$*" "$SECONDS"; }

# The build for a whole run of the tests.
build_without_increments() {
    # A build that nobody repeats takes the least CPU time with one codegen unit per crate.
    export CARGO_INCREMENTAL=0 CARGO_PROFILE_DEV_CODEGEN_UNITS=1
}

# Every run selects the same packages and features, so all share one build.
cargo_test() { cargo test --workspace "${features[@]}" --locked "$@"; }

# The jobs that `start` has started, by name.
declare -A background=()
logs=$(mktemp -d)
trap 'kill -- "${background[@]/#/-}" 2>/dev/null || true; rm -r "$logs"' EXIT

# Starts a function whose result does not depend on timing. It uses the CPU time that the other steps leave idle.
start() {
    : >"$logs/$1"
    set -m # Gives the job a process group, so that the trap stops all of it.
    (renice -n 19 -p "$BASHPID" >/dev/null && measured "$1") </dev/null >"$logs/$1" 2>&1 &
    set +m
    background[$1]=$!
}

# Prints the output of a started function, and fails if it does.
finish() {
    local job=${background[$1]}
    tail -n +1 -f --pid="$job" "$logs/$1"
    unset "background[$1]"
    wait "$job"
}

# run_tests LOG OPTION...: runs tests of that build.
run_tests() { TEST_PROGRAMS=$target/debug scripts/internal/run-tests "$@" <"$target/test-binaries.json"; }

# build_tests [TARGET...]: builds all tests, or those that Cargo's flags select, and lists them for `run_tests`.
build_tests() { cargo_test --no-run --message-format=json-render-diagnostics "$@" >"$target/test-binaries.json"; }

# Builds the programs that the tests start.
build_programs() { cargo_test --quiet --test cluster programs::; }

build() {
    build_tests --tests
    build_programs
}
