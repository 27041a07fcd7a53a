# shellcheck shell=bash
# The builds of jangada that the checks share: for debugging, optimized, and installed from the last commit.

# build_program OPTION...: builds jangada. Naming a test as well makes cargo give the libraries the features that
# tests need. Otherwise, it would build most of them twice.
build_program() {
    cargo build --locked --bin jangada --test architecture "$@"
}

# seed_target_dir NAME: creates the target directory target/NAME with the libraries that are already built.
seed_target_dir() {
    local folder=target/$1/debug built=(target/debug/{.fingerprint,build,deps})
    [[ ! -d $folder ]] || return 0
    build_program && mkdir -p "$folder" || return 1
    # Not every `cp` and not every file system can make hard links.
    cp -al "${built[@]}" "$folder" 2>/dev/null || cp -Rp "${built[@]}" "$folder" || return 1
    # Our own crates are built again there, and cargo would write through their links into target/debug.
    rm -rf "$folder"/{.fingerprint,build,deps}/*jangada*
}

# The checks that compute for long use an optimized program. It contains the museum's bugs, all switched off.
as_optimized=(--features museum --target-dir target/optimized)
for crate in jangada-{museum,raft,files,storage,net,invariants,engine,exercise,allocator}:2 \
    jangada-{script,why,lab}:1 serde_json:2; do
    for option in "opt-level=${crate#*:}" codegen-units=1 debug-assertions=false overflow-checks=false; do
        as_optimized+=(--config "profile.dev.package.${crate%:*}.$option")
    done
done

build_optimized() {
    seed_target_dir optimized && build_program "${as_optimized[@]}"
}

# Installs the last commit as somebody would who has only the repository's URL, but without optimizing it.
install_last_commit() {
    local commit
    commit=$(git rev-parse HEAD) && seed_target_dir installed || return 1
    # Cargo would take what it has built from another commit for fresh.
    grep -qs "$commit" target/installed/.crates.toml || rm -rf target/installed/debug/.fingerprint/jangada-*
    cargo install --locked --git "file://$PWD" --rev "$commit" --debug \
        --root target/installed --target-dir target/installed jangada
}

# build_ahead FILE: builds at a low priority what the later checks need, while the tests of servers mostly wait.
# Creates FILE.packages and FILE.guide when the builds for those checks are done. Errors are ignored, because each
# check builds its program again, which waits for this build or reports what is wrong.
build_ahead() {
    local check
    set +e
    renice -n 19 -g 0
    is_selected simulation whole museum lessons exercise mistakes later_mistakes solutions page && build_optimized
    is_selected page && scripts/need node && scripts/page --engine
    is_selected upgrade && scripts/need linux history && scripts/released
    is_selected packages && scripts/need linux history && install_last_commit
    touch "$1.packages"
    is_selected guide && scripts/need namespaces history && tests/guide/run.py --build
    touch "$1.guide"
    for check in benches fuzz macos; do is_selected "$check" && ("check_$check"); done
}
