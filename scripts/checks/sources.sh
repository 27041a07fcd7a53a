# shellcheck shell=bash
# The checks that read the sources: formatting, lints and documentation.

# The sources are free of warnings up to Rust 1.N. Each later version may bring new lints.
linted_with=95

# Whether warnings fail a check. With a newer compiler they do so only in CI, and are otherwise just printed.
warnings_are_errors() {
    [[ ${CI-} == true || $(rustc --version | cut -d . -f 2) -le $linted_with ]] && return
    skip "failing on warnings" "this Rust is newer than 1.$linted_with, and may have new lints"
    return 1
}

check_format() {
    local manifest
    needs rustfmt
    cargo fmt --all --check -- src/exercise/solutions/rust/main.rs || return 1
    for manifest in benches/*/Cargo.toml tests/{fuzz,porcupine,exercise/tikv}/Cargo.toml; do
        cargo fmt --check --manifest-path "$manifest" || return 1
    done
}

# clippy OPTION...: lints Rust code.
clippy() {
    local level=-D
    warnings_are_errors || level=-W
    cargo clippy --locked "$@" -- "$level" warnings
}

check_lints() {
    needs clippy
    # `--all-targets` leaves out the test programs that have `test = false`.
    clippy --all-features --all-targets && clippy --all-features --test '*' && lock_files_are_current
}

# Lints the code that is compiled only without some feature: the laboratory has neither disks nor TCP, and the server
# by default has neither S3 nor object stores.
check_features() {
    needs clippy
    clippy -p jangada-lab && clippy -p jangada-daemon
}

# The benchmarks and the fuzz targets have their own lock files, which must follow the workspace's dependencies.
lock_files_are_current() {
    local manifest
    for manifest in benches/*/Cargo.toml tests/fuzz/Cargo.toml; do
        cargo metadata --locked --format-version 1 --manifest-path "$manifest" >/dev/null ||
            return 1
    done
}

# written_in LANGUAGE FOLDER...: prints the scripts whose first line names the language.
written_in() {
    find "${@:2}" \( -name target -o -name corpus \) -prune -o -type f -exec grep -I -H -n -m 1 -e '^#' {} + |
        sed -n "s/^\([^:]*\):1:#[! ].*[ /=]$1\$/\1/p"
}

check_scripts() {
    local failed=0 linters=target/tools/linters/bin
    tests/check.sh || failed=1
    if part_needs "the shell scripts" shellcheck; then
        written_in '[ba]*sh' .ci packaging scripts tests | xargs shellcheck --severity warning || failed=1
    fi
    if part_needs "the workflows" actionlint; then
        PATH=$PATH:$PWD/target/tools/actionlint/bin actionlint .github/workflows/*.yml || failed=1
    fi
    if part_needs "the Python scripts" linters; then
        "$linters/ruff" check --no-cache --extend-exclude target || failed=1
        written_in python3 scripts | xargs "$linters/ruff" check --no-cache || failed=1
        written_in python3 scripts |
            xargs "$linters/mypy" --strict --scripts-are-modules --cache-dir target/tools/mypy || failed=1
        # This fails if the script names a module that has moved.
        scripts/coverage --help >/dev/null || failed=1
        "$linters/mypy" --strict --cache-dir target/tools/mypy src/exercise/solutions/python || failed=1
    fi
    return "$failed"
}

check_javascript() {
    local failed=0
    needs node_modules
    as_test "lint" npm --prefix src/web run --silent lint || failed=1
    as_test "types" npm --prefix src/web run --silent types || failed=1
    return "$failed"
}

check_docs() {
    local level=-D
    warnings_are_errors || level=-W
    RUSTDOCFLAGS="$level warnings" cargo doc --locked --no-deps
}

# The benchmarks and the fuzz targets have their own target directory, so that `build_ahead` blocks no other build.
as_separate=(--target-dir target/separate --config profile.dev.debug=false --config profile.dev.incremental=false)

# Lints the benchmarks that have their own workspaces, and runs their unit tests, which need none of their features.
check_benches() {
    local failed=0 manifest features sets
    needs clippy
    for manifest in benches/*/Cargo.toml; do
        sets=(--all-features)
        if [[ $manifest == */peers/* ]]; then
            sets=("--features=ours,sqlite")
            # The crate `raft` is built with a bundled `protoc`, which it lacks for recent Macs. hiqlite does not
            # compile with the features of openraft that `theirs` turns on.
            if part_needs "the other Raft libraries" linux; then sets+=(--features={theirs,hiqlite}); fi
        fi
        for features in "${sets[@]}"; do
            clippy --manifest-path "$manifest" "${as_separate[@]}" --all-targets --no-default-features "$features" ||
                failed=1
        done
        cargo_test --manifest-path "$manifest" "${as_separate[@]}" --no-default-features || failed=1
    done
    return "$failed"
}

check_fuzz() {
    needs clippy cxx
    clippy --manifest-path tests/fuzz/Cargo.toml "${as_separate[@]}"
}

# Runs every input that the fuzzers have saved. That needs no instrumented build.
check_corpus() {
    needs cxx python
    cargo build --locked --manifest-path tests/fuzz/Cargo.toml "${as_separate[@]}" &&
        scripts/fuzz --replay target/separate/debug
}

# Tries a shard of one crate's mutants. The crate and the shard change with each round of the slow groups.
check_mutants() {
    local crates=(raft files) shards=(150 20) round crate
    needs cargo_mutants
    round=$(($(date -u +%s) / 86400 / $(slow_groups | wc -w))) crate=$((round % ${#crates[@]}))
    scripts/mutants "${crates[crate]}" --shard "$((round / ${#crates[@]}))/${shards[crate]}"
}

# Type-checks the code for macOS. That needs no compiled C code, so `true` stands in for the cross compiler.
check_macos() {
    local check=(scripts/cross aarch64-apple-darwin check --locked --target-dir target/macos)
    needs macos_target
    export CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true
    "${check[@]}" --all-targets && "${check[@]}" --test '*'
}
