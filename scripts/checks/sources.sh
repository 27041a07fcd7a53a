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
    needs rustfmt
    cargo fmt --all --check -- src/exercise/solutions/rust/main.rs
}

check_lints() {
    local level=-D
    needs clippy
    warnings_are_errors || level=-W
    cargo clippy --locked --all-targets --all-features -- "$level" warnings &&
        # The laboratory alone builds the lower crates without their features for disks and TCP.
        cargo clippy --locked -p jangada-lab -- "$level" warnings &&
        lock_files_are_current
}

# The benchmarks and the fuzz targets have their own lock files, which must follow the workspace's dependencies.
lock_files_are_current() {
    local manifest
    for manifest in benches/*/Cargo.toml fuzz/Cargo.toml; do
        cargo metadata --locked --format-version 1 --manifest-path "$manifest" >/dev/null ||
            return 1
    done
}

# written_in LANGUAGE FOLDER...: prints the scripts whose first line names the language.
written_in() {
    find "${@:2}" -type f -exec grep -I -H -n -m 1 -e '^#' {} + | sed -n "s/^\([^:]*\):1:#[! ].*[ /=]$1\$/\1/p"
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
        written_in python3 scripts |
            xargs "$linters/mypy" --strict --scripts-are-modules --cache-dir target/tools/mypy || failed=1
        "$linters/mypy" --strict --cache-dir target/tools/mypy src/exercise/solutions/python || failed=1
    fi
    return "$failed"
}

check_docs() {
    local failed=0 level=-D
    warnings_are_errors || level=-W
    cargo test --locked --doc || failed=1
    RUSTDOCFLAGS="$level warnings" cargo doc --locked --no-deps || failed=1
    return "$failed"
}

# Lints the cluster benchmark. This runs only if named, because it builds the clients of other systems.
check_benches() {
    cargo clippy --locked --manifest-path benches/cluster/Cargo.toml --target-dir target -- -D warnings
}

# Type-checks the code for macOS. That needs no compiled C code, so `true` stands in for the cross compiler.
check_macos() {
    local target=aarch64-apple-darwin
    rustup target add "$target" &&
        CC_aarch64_apple_darwin=true AR_aarch64_apple_darwin=true \
            cargo check --locked --all-targets --target "$target"
}
