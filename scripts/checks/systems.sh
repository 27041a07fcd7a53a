# shellcheck shell=bash
# The checks that run jangada among other programs: its own releases, S3 clients, Kubernetes and package managers.
# Most of them need Linux, whose namespaces give them a network of their own.

# in_released_folder PATH COMMAND...: runs a command in a copy of a folder as each release has it. Release cfe76432
# has all scenarios of the one before it, unchanged.
in_released_folder() {
    local folder release status=0
    for release in cfe76432 87e592b3 52a9c40a; do
        folder=$(mktemp -d)
        git archive "$release:$1" | tar -x -C "$folder" && (cd "$folder" && "${@:2}") || status=1
        rm -r "$folder"
    done
    return "$status"
}

# run_scenarios PROGRAM: runs the scenarios of the current folder, and reports failures on standard error.
run_scenarios() {
    "$1" run ./*.jangada talks/*.jangada >/dev/null
}

# Runs the released programs in clusters with this one, and the released scenarios on this one.
check_upgrade() {
    local failed=0
    needs history
    build_program || return 1
    if part_needs "the released programs" linux curl; then
        scripts/released && cargo_test --test daemon -- --ignored || failed=1
    fi
    as_test "released scenarios" in_released_folder examples run_scenarios "$PWD/target/debug/jangada" || failed=1
    return "$failed"
}

# Runs a cluster over real TCP on a link with little bandwidth.
check_links() {
    needs namespaces tun ip python
    build_program && as_test "a narrow link" scripts/links --test target/debug/jangada
}

# Installs the Helm chart on a real control plane. The pods are processes in namespaces, and only root can start them
# as the chart's user.
check_kubernetes() {
    local run=(env "PATH=$PWD/target/tools/kubernetes/bin:$PATH" tests/kubernetes/run.py target/debug/jangada)
    [[ $(id -u) == 0 ]] || run=(sudo "${run[@]}")
    needs kubernetes
    build_program && "${run[@]}"
}

check_containers() {
    local tools=$PWD/target/tools/containers
    local run=(env "PATH=$tools/compose/bin:$tools/lint/node_modules/.bin:$PATH" tests/containers.py target/debug/jangada)
    [[ $(id -u) == 0 ]] || run=(sudo "${run[@]}")
    needs containers
    build_program && "${run[@]}"
}

# Runs real S3 clients against a cluster.
check_s3() {
    local tools=$PWD/target/tools/s3
    needs namespaces s3
    build_program && PATH=$tools/python/bin:$tools/programs/bin:$PATH:$tools/../stores/bin tests/s3/run.py target/debug/jangada
}

# Rebuilds clusters from their archives in other object stores.
check_archive() {
    local tools=$PWD/target/tools
    needs namespaces archive
    build_program && PATH=$tools/archive/bin:$tools/stores/bin:$PATH tests/archive/run.py target/debug/jangada
}

# Packages the last commit, and installs and uses each package.
check_packages() {
    needs linux history debhelper systemd ip curl
    install_last_commit && as_test "packages" tests/packages.sh target/installed/bin/jangada
}

# Builds and runs the programs of the guide to embedding, as crates that have only the URL of the last commit.
check_guide() {
    needs namespaces history ip python curl
    build_program && as_test "the guide" tests/guide/run.py target/debug/jangada
}
