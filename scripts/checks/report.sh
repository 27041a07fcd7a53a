# shellcheck shell=bash
# How a check tells scripts/check what has happened. The summary is made from two kinds of lines in its output:
# `test result: ...`, as cargo prints it, and `SKIPPED WHAT: WHY`, which tests in other languages print, too.

# skip WHAT WHY: reports that something was not checked.
skip() {
    echo "SKIPPED $1: $2"
}

# part_needs WHAT NAME...: has scripts/need provide tools. If it cannot, reports WHAT as skipped, and fails.
part_needs() {
    local why
    why=$(scripts/need "${@:2}") && return
    # Any other status means that the repository is at fault, and fails the whole check.
    (($? == 69)) || exit 1
    skip "$1" "$why" && return 1
}

# needs NAME...: has scripts/need provide tools. If it cannot, ends the check, which runs in a subshell, as skipped.
needs() {
    part_needs everything "$@" || exit 0
}

# wants NAME...: installs tools if that is possible. The tests that use them skip themselves otherwise.
wants() {
    local tool
    for tool in "$@"; do scripts/need "$tool" || (($? == 69)) || exit 1; done
}

# as_test WHAT COMMAND...: runs a command that must succeed, and reports it as one test.
as_test() {
    local what=$1 start=$SECONDS
    shift
    if "$@" </dev/null; then
        echo "$what ... ok ($((SECONDS - start)) s)"
        echo "test result: ok. 1 passed; 0 failed"
    else
        echo "$what ... FAILED with status $? ($((SECONDS - start)) s)"
        echo "  again: $*"
        echo "test result: FAILED. 0 passed; 1 failed"
        return 1
    fi
}
