# shellcheck shell=bash
# The checks that are cargo's tests: the unit tests, and each test program of tests/ under its own name.

# Properties are checked on the same cases in every run; `cargo test` alone draws others.
export PROPTEST_RNG_SEED=1

# cargo_test OPTION...: runs tests. A test program that hangs is ended, and the others still run.
cargo_test() {
    local options=(--locked --no-fail-fast)
    if timeout --foreground 60 true 2>/dev/null; then
        options+=(--config 'target."cfg(all())".runner = ["timeout", "--foreground", "900"]')
    fi
    cargo test "${options[@]}" "$@"
}

check_unit() {
    cargo_test --lib --bins
}

# test_program NAME OPTION...: provides the tools of a test program, and runs it.
test_program() {
    if grep -qsxF '#![cfg(target_os = "linux")]' "tests/$1.rs" "tests/$1/main.rs"; then needs linux; fi
    case $1 in
    client) needs curl && wants nginx rsync exfat ;;
    daemon) needs curl && wants promtool ip strace ;;
    # These tests start Python a thousand times, and a shim like pyenv's would take longer than they do.
    exercise) needs python clippy && PATH=$(dirname "$(python3 -c 'import sys; print(sys.executable)')"):$PATH ;;
    http) wants curl sse ;;
    esac
    cargo_test --test "$@"
}

check_solutions() {
    needs python clippy
    build_optimized && JANGADA_THOROUGH=1 cargo test --locked --test exercise "${as_optimized[@]:?}" -- the_stages mistakes
}
