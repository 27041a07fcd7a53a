# shellcheck shell=bash
# The checks that are cargo's tests: the unit tests, and each test program of tests/ under its own name.

# cargo_test OPTION...: runs tests. A test program that hangs is ended, and the others still run.
cargo_test() {
    local options=(--locked --no-fail-fast)
    if timeout --foreground 60 true 2>/dev/null; then
        options+=(--config 'target."cfg(all())".runner = ["timeout", "--foreground", "1800"]')
    fi
    cargo test "${options[@]}" "$@"
}

check_unit() {
    cargo_test --lib --bins
}

check_doctests() {
    cargo_test --doc
}

# Runs the tests that `cargo test` ignores for being slow. They are named one by one, because `--ignored` alone would
# also run the generators of golden files.
check_slow_tests() {
    local names found
    read -ra names <<<"$(find src tests -name '*.rs' -exec \
        sed -n '/^ *#\[ignore = "slow: .*slow_tests/,/fn /s/.*fn \([a-z0-9_]*\).*/\1/p' {} + | tr '\n' ' ')"
    found=$(cargo test --locked --tests -- --ignored --list "${names[@]:?}" | grep -c ': test$')
    ((found == ${#names[@]})) || { echo "${#names[@]} tests are marked as slow, but cargo finds $found" && return 1; }
    cargo_test --tests -- --ignored "${names[@]}"
}

# test_program NAME OPTION...: provides the tools of a test program, and runs it.
test_program() {
    if grep -qsxF '#![cfg(target_os = "linux")]' "tests/$1.rs" "tests/$1/main.rs"; then needs linux; fi
    case $1 in
    client) needs curl && wants nginx rsync exfat ;;
    daemon) needs curl && wants promtool ip strace ;;
    # These tests start Python a thousand times, and a shim like pyenv's would take longer than they do.
    exercise)
        needs python clippy && PATH=$(dirname "$(python3 -c 'import sys; print(sys.executable)')"):$PATH
        [[ $* == *released_folders* ]] || { wants go && PATH=$PWD/target/tools/go/bin:$PATH; }
        ;;
    http) wants curl sse ;;
    specification) needs quint ;;
    esac
    cargo_test --test "$@"
}

# Grades the exercise folders of a release. This is a promise, so it does not wait for the other tests of the exercise.
check_old_exercises() {
    test_program exercise released_folders
}

# Runs the exercise's whole check for each planted mistake of the first four stages.
check_mistakes() {
    build_optimized && JANGADA_THOROUGH=1 test_program exercise "${as_optimized[@]:?}" -- mistakes::
}

# Does the same for the stages `snapshots` and `kv`.
check_later_mistakes() {
    build_optimized && JANGADA_THOROUGH=1 test_program exercise "${as_optimized[@]:?}" -- mistakes_of_later_stages::
}

# Runs each solution of the exercise with 170 seeds in each of the six stages.
check_solutions() {
    build_optimized && JANGADA_THOROUGH=1 test_program exercise "${as_optimized[@]:?}" -- the_stages
}

# Has Porcupine judge the histories of the torture tests and of some seeds, which jangada's own checker must agree with.
check_porcupine() {
    local histories=$PWD/target/histories package=(--manifest-path tests/porcupine/Cargo.toml "${as_separate[@]:?}")
    needs linux clippy
    rm -rf "$histories" && mkdir -p "$histories" && build_program || return 1
    JANGADA_HISTORIES=$histories test_program daemon -- torture::servers_that_are_killed torture::mixed_load || return 1
    clippy "${package[@]}" --all-targets || return 1
    JANGADA=$PWD/target/debug/jangada JANGADA_HISTORIES=$histories cargo_test "${package[@]}" -- --nocapture
}
