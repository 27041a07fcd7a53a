#!/usr/bin/env bash
# Tests what scripts/check selects, installs, caches, asks, skips and counts. Each case runs a copy of the scripts on
# a made-up machine, whose PATH has only the basic utilities and mocks, so nothing is built or installed.
set -euo pipefail
root=$(CDPATH='' cd "$(dirname "$0")/.." && pwd)
. "$root/scripts/checks/report.sh"

# mock PROGRAM [SCRIPT]: creates a program that notes its arguments in the file `calls`, and then runs the script.
mock() {
    mkdir -p "$(dirname "$1")"
    printf '#!/bin/sh\necho "%s $*" >>"$HOME/calls"\n%s\n' "${1##*/}" "${2-}" >"$1"
    chmod +x "$1"
}

# Makes the current folder a copy of the sources without git, on Linux, for a user who has only Rust.
set_up_bare_machine() {
    local name
    mkdir -p bin scripts .ci src/raft/tests tests/{client,daemon,http} && touch calls Cargo.{toml,lock}
    cp -R "$root/scripts/checks" scripts && cp "$root/.ci/run" .ci
    for name in cached check need; do
        sed 's,:/usr/sbin:/sbin,,' "$root/scripts/$name" >"scripts/$name" && chmod +x "scripts/$name"
    done
    for name in client daemon http; do cp "$root/tests/$name/main.rs" "tests/$name"; done
    for name in awk basename bash cat cksum comm cp cut dirname echo env find grep ln mkdir mktemp mv readlink rm \
        rmdir sed sort tar tee xargs; do
        ln -s "$(type -P "$name")" bin
    done
    mock bin/cargo '[ "$1" != test ] || echo "test result: ok. 3 passed; 0 failed"'
    mock bin/rustc 'echo rustc 1.92.0'
    mock bin/date 'echo 0'
    mock bin/id 'echo 1000'
    mock bin/uname 'echo Linux'
    mock tests/check.sh
}

# Adds sudo, and an apt-get that can install curl. Neither touches the real system.
add_apt() {
    mock packages/curl
    mock bin/apt-get '[ "$1" != install ] || cp packages/curl bin'
    mock bin/sudo 'case "$*" in *apt-get*) exec "$@" ;; *) exit 1 ;; esac'
}

# exits STATUS [VARIABLE=VALUE...] COMMAND...: runs a command on the machine, with its output in the file `said`.
exits() {
    local status=0
    env -i PATH="$PWD/bin" HOME="$PWD" "${@:2}" >said 2>&1 || status=$?
    test "$status" = "$1"
}

says() { grep -q -- "$1" said; }
ends_with() { test "$(tail -n 1 said)" = "$1"; }
has_called() { grep -q -- "^$1" calls; }
has_not_called() { ! has_called "$1"; }

test_a_bare_machine_passes_and_names_what_it_skips() {
    exits 0 scripts/check format lints scripts unit client http links kubernetes s3 page upgrade packages guide
    says '^scripts, the workflows: there is no micromamba'
    says '^scripts, the Python scripts: there is no apt-get; .* python3'
    says '^s3, everything: this user cannot create namespaces'
    says '^kubernetes, everything: .* there is no sudo'
    says '^upgrade, everything: git is not installed'
    says '^page  *skipped'
    ends_with '6 passed, 11 skipped, 0 failed'
}

test_a_skip_fails_in_ci() {
    exits 1 CI=true scripts/check unit s3
    says '^s3  *FAILED'
    ends_with '3 passed, 1 failed'
    mock scripts/check 'echo "$CI $*"'
    exits 0 .ci/run
    ends_with 'true ci'
}

test_a_test_that_skips_itself_has_not_passed() {
    mock bin/cargo 'printf "%s\n" "SKIPPED test a: no b" "SKIPPED test a: no b" "test result: ok. 3 passed; 0 failed"'
    exits 0 scripts/check unit
    says '^unit, test a: no b'
    ends_with '2 passed, 1 skipped, 0 failed'
    exits 1 CI=true scripts/check unit
}

test_a_failure_is_not_hidden_by_skips_and_stops_no_other_check() {
    mock tests/check.sh 'exit 1'
    exits 1 scripts/check scripts unit
    ends_with '3 passed, 3 skipped, 1 failed'
}

test_quick_needs_only_cargo() {
    add_apt
    exits 0 CI=true scripts/check quick
    has_called 'cargo test --locked --no-fail-fast$'
    has_not_called sudo
}

# Replaces the table of tiers, with checks that only run the mock of cargo.
use_small_tiers() {
    printf '%s\n' 'test: unit' 'always: a' 'first: b c' 'second: d' >scripts/checks/tiers.txt
}

has_run() { test "$(sed -n '/^== summary/q; s/^== //p' said | xargs)" = "$1"; }

test_ci_runs_the_group_of_the_day_and_names_the_others() {
    use_small_tiers
    for second in 0 86399 172800; do
        mock bin/date "echo $second"
        exits 0 .ci/run
        has_run 'test a b c'
        test "$(grep '^scripts/check' said | xargs)" = 'scripts/check second # d'
    done
    mock bin/date 'echo 86400'
    exits 0 .ci/run
    has_run 'test a d'
    says '^scripts/check first  *# b c$'
    ends_with '9 passed, 0 failed'
}

test_all_tiers_run_by_default_and_no_check_runs_twice() {
    use_small_tiers
    exits 0 scripts/check
    has_run 'test a b c d'
    exits 0 scripts/check test unit c first
    has_run 'test c b'
    for name in 'b c' '.*' ''; do exits 2 scripts/check "$name"; done
}

test_a_closed_pipe_starts_no_check() {
    mock bin/fold 'exit 141'
    exits 141 scripts/check --help
    rm bin/xargs && mock bin/xargs "[ \$# = 0 ] || exit 141; exec $(type -P xargs)"
    exits 141 scripts/check --list
    has_not_called cargo
}

# Adds a micromamba that installs a file, a link and bytecode, and fails afterwards if there is a file `interrupt`.
add_conda() {
    mock bin/micromamba 'mkdir "$5" && echo whole | tee "$5/a.pyc" >"$5/tool" && ln -s tool "$5/link" &&
        [ ! -e interrupt ]'
}

has_installed() { test "$(grep -c ^micromamba calls) $(cat target/tools/restic/tool)" = "$1 whole"; }

test_a_tool_is_installed_once_for_all_checkouts() {
    add_conda
    exits 0 scripts/need restic
    touch target/tools/restic/b.pyc && rm -r target
    exits 0 scripts/need restic
    has_installed 1
    sed -i.old 's/restic=[0-9.]*/restic=9/' scripts/need
    exits 0 scripts/need restic
    has_installed 2
}

test_a_missing_or_incomplete_cache_is_filled_again() {
    local count=1 damage
    add_conda && touch interrupt
    exits 69 scripts/need restic
    for damage in 'rm interrupt' ': >target/tools/restic/tool' 'rm target/tools/restic/tool' 'rm -r .cache' \
        'echo whale >target/tools/restic/tool' ': >target/tools/restic/a.pyc' \
        'ln -sf nowhere target/tools/restic/link' 'rm -r .cache && touch .cache'; do
        eval "$damage"
        exits 0 scripts/need restic
        has_installed $((++count))
    done
}

test_a_moved_cache_is_filled_again() {
    add_conda
    exits 0 scripts/need restic
    mv .cache moved
    exits 0 XDG_CACHE_HOME="$PWD/moved" scripts/need restic
    has_installed 2
}

test_the_lock_is_held_until_the_command_of_a_killed_run_ends() {
    local held=0
    type -P flock >/dev/null || { skip "test of the cache's lock" "flock is not installed" && return; }
    ln -s "$(type -P flock)" bin && mkfifo started finish
    env -i PATH="$PWD/bin" HOME="$PWD" scripts/cached a b bash -c 'echo >started; cat finish' &
    { cat started && kill -9 $! && wait $!; } &>/dev/null || true
    flock -n .cache/jangada/a-*.lock true || held=1
    echo >finish && flock .cache/jangada/a-*.lock true
    test "$held" = 1
}

test_the_cache_drops_what_is_not_used() {
    add_conda
    exits 0 scripts/need restic stores
    touch -t 200001010000 .cache/jangada/*.lock
    exits 0 scripts/need restic actionlint
    test -e target/tools/restic/tool -a ! -e target/tools/stores/tool
}

test_a_fresh_clone_gets_the_libraries_but_not_our_crates() {
    mock bin/cargo 'mkdir -p target/debug/deps && cd target/debug/deps && echo >libtokio.rlib >libjangada_raft.rlib'
    exits 0 scripts/check unit
    rm -r target && mock bin/cargo
    exits 0 scripts/check unit
    test "$(ls target/debug/deps)" = libtokio.rlib
    rm -r target && echo 'checksum = "other"' >Cargo.lock
    exits 0 scripts/check unit
    test ! -e target/debug
}

test_macos_names_the_tests_that_need_linux() {
    mock bin/uname 'echo Darwin'
    exits 0 scripts/check daemon links kubernetes s3 packages guide
    test "$(grep -c ', everything: this runs only on Linux' said)" = 6
    exits 0 scripts/check test
    says '^test, processes and promises: this runs only on Linux'
}

test_a_shallow_clone_skips_the_releases() {
    mkdir .git && mock bin/git 'exit 128'
    exits 0 scripts/check upgrade
    says 'git fetch --unshallow'
}

test_an_old_tool_or_a_failed_installation_is_a_skip() {
    mock bin/python3 'exit 1' && mock bin/micromamba 'exit 1'
    exits 0 scripts/check scripts
    says 'Python is older than'
    says 'actionlint.* could not be installed'
}

test_a_fault_of_the_repository_is_no_skip() {
    mock bin/node && mock bin/npm '[ "$3" != ls ]'
    exits 1 scripts/check page
    echo 'check_format() { needs rustfnt; }' >scripts/checks/typo.sh
    exits 1 scripts/check format
    says "unknown tool 'rustfnt'"
}

test_new_lints_fail_only_in_ci() {
    mock bin/rustc 'echo rustc 1.999.0'
    mock bin/cargo 'case "$*" in *"-D warnings"*) exit 1 ;; esac'
    exits 0 scripts/check lints
    exits 1 CI=true scripts/check lints
    mock bin/rustc 'echo rustc 1.92.0'
    exits 1 scripts/check lints
}

test_sudo_is_not_used_without_a_terminal() {
    add_apt
    exits 0 scripts/check daemon kubernetes <<<y
    says '^daemon, everything: .* no terminal'
    has_not_called sudo
}

test_yes_and_ci_allow_sudo() {
    add_apt
    exits 0 scripts/check --yes daemon
    has_called 'sudo .* apt-get install .* curl'
    ends_with '3 passed, 0 failed'
    rm bin/curl
    exits 0 CI=true scripts/check daemon
}

test_root_installs_without_sudo() {
    add_apt && mock bin/id 'echo 0'
    exits 0 scripts/need curl
    has_not_called sudo
}

test_a_terminal_is_asked_before_sudo() {
    if ! script -qec true /dev/null &>/dev/null; then
        skip "test of the question before sudo" "the program \`script\` of util-linux is not installed"
        return
    fi
    add_apt
    exits 0 "$(type -P script)" -qec 'scripts/check daemon' /dev/null <<<""
    says 'Use sudo to install curl'
    has_not_called sudo
    exits 0 "$(type -P script)" -qec 'scripts/need curl' /dev/null <<<y
    has_called sudo
}

# Each case has a process of its own, in which the first command that fails ends it.
if (($# == 1)); then
    machine=$(mktemp -d) && cd "$machine"
    trap '(($? == 0)) || sed "s/^/  | /" said calls; rm -rf "$machine"' EXIT
    set_up_bare_machine
    "$1"
else
    failed=0
    for name in $(compgen -A function test_); do as_test "$name" "$0" "$name" || failed=1; done
    exit "$failed"
fi
