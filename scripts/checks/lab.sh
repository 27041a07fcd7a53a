# shellcheck shell=bash
# The checks of the laboratory: the simulation, the museum of bugs, the lessons, and the page in browsers.

# The optimized and the debug program write the same trace of every scenario, byte for byte.
traces_agree() {
    local folder failed=0 file build
    folder=$(mktemp -d)
    for file in examples/*.jangada; do
        for build in debug optimized/debug; do
            "target/$build/jangada" run --trace "$folder/${build%/*}" "$file" >"$folder/said" 2>&1 ||
                { failed=1 && cat "$folder/said"; }
        done
        cmp "$folder/debug" "$folder/optimized" || { failed=1 && echo "traces of $file differ"; }
    done
    rm -r "$folder"
    return "$failed"
}

# digest PROGRAM: prints the digest of everything that happens in some seeds of the simulation.
digest() {
    "$@" | sed -n 's/.*digest \([0-9a-f]*\)$/\1/p'
}

# digests_agree FLAG...: a simulation has the same digest in the debug program and in two runs of the optimized one.
digests_agree() {
    local debug=target/debug/jangada fast=target/optimized/debug/jangada
    local digests
    digests=$(for build in "$fast" "$debug" "$fast"; do digest "$build" sim "$@"; done)
    echo "digests of optimized, debug, optimized:" $digests
    [[ $(wc -w <<<"$digests") -eq 3 && $(uniq <<<"$digests" | wc -l) -eq 1 ]]
}

day_of_commit() {
    git log -1 --format=%cd --date=format:%Y%m%d 2>/dev/null || date -u +%Y%m%d
}

# Simulates fixed seeds, seeds that change with the date of the commit, and each profile of faults alone.
check_simulation() {
    local failed=0 profile day
    build_program && build_optimized || return 1
    local sim=(target/optimized/debug/jangada sim)
    day=$(day_of_commit)
    as_test "traces" traces_agree || failed=1
    as_test "digests" digests_agree --seeds 0..16 --minutes 0.1 || failed=1
    as_test "seeds" "${sim[@]}" --seeds 0..100 || failed=1
    as_test "the server of a stale backup loses its data directory" "${sim[@]}" --seeds 96305658 || failed=1
    as_test "seeds of $day" "${sim[@]}" --seeds "${day}0000..${day}0300" || failed=1
    for profile in calm network process disk clock operator; do
        as_test "profile $profile" "${sim[@]}" --seeds 0..50 --profile "$profile" || failed=1
    done
    return "$failed"
}

# Simulates whole servers, with fixed seeds and with seeds that change with the date of the commit.
check_whole() {
    local failed=0 day sim=(target/optimized/debug/jangada sim --whole)
    build_program && build_optimized || return 1
    day=$(day_of_commit)
    as_test "digests" digests_agree --whole --seeds 0..6 || failed=1
    as_test "seeds" "${sim[@]}" --seeds 0..80 || failed=1
    as_test "a corrupted file expires after a salvage" "${sim[@]}" --seeds 66030552 || failed=1
    as_test "the token file is edited during a slow start" "${sim[@]}" --seeds 66032900 || failed=1
    as_test "a lagging server changes the settings of a bucket" "${sim[@]}" --seeds 66039218 || failed=1
    as_test "a key without rights reads a public file" "${sim[@]}" --seeds 66037534 || failed=1
    as_test "a restore point has a file that was salvaged corrupted" "${sim[@]}" --seeds 177 || failed=1
    as_test "a new server has replayed a wrong clock" "${sim[@]}" --seeds 94001299 --steps 21 || failed=1
    as_test "a key of the previous secret is revoked before a retry" "${sim[@]}" --seeds 94001456 || failed=1
    as_test "only the cache of one server has a block" "${sim[@]}" --seeds 94203148 --steps 23 || failed=1
    as_test "a watch begins while a snapshot is installed" "${sim[@]}" --seeds 94202857 || failed=1
    as_test "a peer corrects a chunk during a replacement" "${sim[@]}" --seeds 94303806 --steps 21 || failed=1
    as_test "a server stops before it has applied a corrupted part" "${sim[@]}" --seeds 94403921 --steps 23 || failed=1
    as_test "a database is corrupted during a rebuild" "${sim[@]}" --seeds 94403864 --steps 13 || failed=1
    as_test "the archive has only the block of another server" "${sim[@]}" --seeds 94503381 --steps 19 || failed=1
    as_test "a server joins a salvaged cluster without files" "${sim[@]}" --seeds 177 --steps 7,13 || failed=1
    as_test "only servers that have run join are left" "${sim[@]}" --seeds 17 --steps 19 || failed=1
    as_test "a new cluster has inherited a revoked token" "${sim[@]}" --seeds 194 --steps 20 || failed=1
    as_test "the server of a stale backup loses its data directory" "${sim[@]}" --seeds 96305658 || failed=1
    as_test "a replacement skips the upload that repairs a chunk" "${sim[@]}" --seeds 112000120 || failed=1
    as_test "a server starts with a block that is not archived" "${sim[@]}" --seeds 113001467 --steps 12 || failed=1
    as_test "a snapshot repairs a chunk on one server" "${sim[@]}" --seeds 113004587 --steps 20 || failed=1
    as_test "a delayed attempt follows a lost grant of a lock" "${sim[@]}" --seeds 113101229 || failed=1
    as_test "seeds of $day" "${sim[@]}" --seeds "${day}0000..${day}0040" || failed=1
    return "$failed"
}

# The simulation must find every bug of the museum. The seed that found a bug before is tried first; scripts/museum
# measures how many seeds a search takes.
check_museum() {
    local failed=0
    build_optimized || return 1
    as_test "every bug is caught" target/optimized/debug/jangada \
        museum --runs 0 --seeds 2000 --known tests/golden/museum.md || failed=1
    # These tests assert more with the feature `museum`.
    cargo_test "${as_optimized[@]:?}" --test promises commands_and_flags || failed=1
    cargo_test -p jangada-museum --features museum --lib || failed=1
    return "$failed"
}

# solve_bug_lesson NAME: the solution of a lesson about a bug breaks a property, but not once the bug is mended.
# Doing nothing does not solve the lesson.
solve_bug_lesson() {
    local jangada=target/optimized/debug/jangada solution
    solution=$(sed -n '/^== solution/,/^== moral/{/^==/!p;}' "src/lab/lesson/course/$1.lesson")
    [[ $("$jangada" lesson "$1" <<<"$solution"$'\ncheck\nmend' 2>&1) == *Solved.*"every property held"* ]] &&
        "$jangada" grade "$1" - <<<"$solution" && [[ $("$jangada" grade "$1" - <<<"wait 3s") == *,fail,* ]]
}

# solve_all PROGRAM: the solution of each lesson in the current folder passes, both for that file and for the built-in
# lesson of the same name.
solve_all() {
    local file lesson solution
    for file in *.lesson; do
        solution=$(sed -n '/^== solution/,/^== moral/{s/^== solution *//;/^==/!p;}' "$file")
        for lesson in "$file" "${file%.lesson}"; do
            "$1" grade "$lesson" - <<<"$solution" | tail -n 1 | grep -F ,pass, ||
                { echo "the released solution of $lesson fails" && return 1; }
        done
    done
}

check_lessons() {
    local failed=0 name
    build_optimized || return 1
    for name in $(target/optimized/debug/jangada lesson list | awk '/break the bug/ { print $1 }'); do
        as_test "lesson $name" solve_bug_lesson "$name" || failed=1
    done
    part_needs "released lessons" history || return "$failed"
    as_test "released lessons" in_released_folder src/lab/lesson/course solve_all "$PWD/target/optimized/debug/jangada" ||
        failed=1
    return "$failed"
}

# Tests the page in browsers, both served by the program and as a single file.
check_page() {
    local failed=0 said
    needs node_modules chromium firefox wasm
    build_optimized && scripts/page || return 1
    said=$(mktemp)
    npm --prefix src/web test --silent | tee "$said" || failed=1
    awk '$2 == "pass" { good = $3 } $2 == "fail" { print "test result: done. " good " passed; " $3 " failed" }' "$said"
    rm "$said"
    return "$failed"
}
