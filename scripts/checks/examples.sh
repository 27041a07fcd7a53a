# shellcheck shell=bash
# The checks that run what examples/ holds: the scenarios, and the Rust programs.

# on_processes FILE: runs a scenario on a new cluster of server processes.
on_processes() {
    local folder status=0
    folder=$(mktemp -d)
    target/debug/jangada run --cluster "$folder/cluster" "$1" || status=$?
    rm -rf "$folder"
    return "$status"
}

# Runs `as_test` with each line of its input as the arguments, two at a time, since these tests mostly wait.
two_at_once() {
    local folder line number=100 status=0
    folder=$(mktemp -d)
    export -f as_test on_processes
    while read -r line; do
        printf 'as_test %s >%q 2>&1\0' "$line" "$folder/$((++number))"
    done | xargs -0 -n 1 -P 2 bash -c || status=1
    cat "$folder"/* && rm -r "$folder"
    return "$status"
}

# Runs each scenario in virtual time, in real time, and on processes unless it needs a sandbox.
check_scenarios() {
    local file
    build_program || return 1
    for file in examples/*.jangada; do
        echo "$file target/debug/jangada run $file"
        echo "'$file --real' target/debug/jangada run --real $file"
        grep -qE '^(disks simulated|(raft|bug|latency|rate|timer|hold|drop) )' "$file" ||
            echo "'$file --cluster' on_processes $file"
    done | two_at_once
}

# Tries the example that is a console: on a scenario, at the prompt after it, and in a pipe. `jangada` does not know
# the machine of that scenario, so it must refuse to run it, but can draw its trace.
own_console() {
    local console=target/debug/examples/own_console file=examples/own_console/last_seat.jangada
    build_program && $console $file --trace target/seats.txt &&
        target/debug/jangada diagram target/seats.txt -o - | grep -F '</svg>' &&
        printf 'query 2\n' | $console $file --open | grep -Fx '"bob"' &&
        printf 'propose Cancel 1\n' | $console --servers 3 --seed 7 | grep -Fx '{"Err":"NotBooked"}' || return 1
    printf 'machine seats\npropose Cancel 1\npropose Cancel one\n' | $console
    [[ $? == 2 ]] || return 1
    target/debug/jangada run $file
    [[ $? == 2 ]]
}

check_examples() {
    local name tested=() sources=(examples/{*,*/main}.rs) to_name='s,^examples/\([^/.]*\).*,\1,'
    for name in $(grep -lE '^#\[.*test' "${sources[@]}" | sed "$to_name" | grep -vx sqlite); do
        tested+=(--example "$name")
    done
    cargo build --locked --examples && cargo_test "${tested[@]}" && own_console || return 1
    # `queue` and `sqlite` are services, which the check `guide` runs.
    for name in $(printf '%s\n' "${sources[@]}" | sed "$to_name" | grep -vx -e own_console -e queue -e sqlite); do
        echo "'example $name' target/debug/examples/$name"
        echo "'example $name --real' target/debug/examples/$name --real"
    done | two_at_once
}

# Tests the module `sqlite` of jangada-node, its example and its promises, which no other check compiles.
check_sqlite() {
    local with_sqlite=(-p jangada -p jangada-node --features sqlite) failed=0
    cargo_test "${with_sqlite[@]}" --example sqlite || failed=1
    cargo_test "${with_sqlite[@]}" --lib sqlite:: || failed=1
    cargo_test "${with_sqlite[@]}" --lib sqlite:: -- --ignored || failed=1
    cargo_test "${with_sqlite[@]}" --test promises sqlite || failed=1
    cargo_test "${with_sqlite[@]}" --doc sqlite || failed=1
    return "$failed"
}

# Tests the module `sqlite` with the oldest and the newest rusqlite that it accepts, in a copy of the sources.
check_rusqlite() {
    local copy=target/rusqlite version failed=0
    rm -rf "$copy/sources" && mkdir -p "$copy/sources/benches" || return 1
    cp -Rp Cargo.* docs examples src tests "$copy/sources" || return 1
    cp -Rp benches/*.rs benches/size "$copy/sources/benches" || return 1
    local in_copy=(--manifest-path "$copy/sources/Cargo.toml")
    for version in 0.32.1 0.44.0; do
        cargo update "${in_copy[@]}" rusqlite --precise "$version" &&
            cargo_test "${in_copy[@]}" --target-dir "$copy" -p jangada-node --features sqlite --lib sqlite:: || failed=1
    done
    return "$failed"
}
