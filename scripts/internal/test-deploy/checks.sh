# shellcheck shell=bash
# What the tests of scripts/test-deploy share.

step() { printf '== %s (%d s)\n' "$*" "$SECONDS"; }

fail() {
    echo "FAILED: $*" >&2
    exit 1
}

# expect VALUE COMMAND...: the command must print the value.
expect() {
    local printed
    printed=$("${@:2}") || fail "${*:2}: $printed"
    [[ $printed == "$1" ]] || fail "${*:2} printed '$printed' instead of '$1'"
}

# Waits for a condition.
eventually() {
    local deadline=$((SECONDS + 60))
    local printed
    until printed=$("$@" 2>&1); do
        ((SECONDS < deadline)) || fail "$* does not succeed: $printed"
        sleep 0.2
    done
}
