#!/usr/bin/env bash
# Installs jangada outside the checkout in every way that the manual has, and uses each installation:
# tests/packages.sh PROGRAM, where PROGRAM is what `cargo install` made. `scripts/check packages` runs it.
set -euo pipefail
root=$(CDPATH='' cd "$(dirname "$0")/.." && pwd)

fail() {
    echo "tests/packages.sh: $*" >&2
    exit 1
}

# shown WORD: the block of the manual that begins with this word.
shown() {
    sed -n "/^$1 /,/^\`\`\`/{/^\`\`\`/!p;}" "$root/docs/setup.md" | grep . ||
        fail "docs/setup.md has lost its block that begins with $1"
}

# await WHAT COMMAND...
await() {
    local deadline=$((SECONDS + 60))
    until "${@:2}" &>/dev/null; do
        ((SECONDS < deadline)) || fail "not within a minute: $1"
        sleep 0.05
    done
}

# The prompt, and a durable server that has a file again after a restart.
main_job() {
    local folder run
    folder=$(mktemp -d "$work/job.XXXXXX") && cd "$folder"
    [[ $(command -v jangada) == "$1" ]] || fail "the PATH leads to $(command -v jangada), not to $1"
    echo 'first line' >notes.txt
    [[ $(printf '%s\n' 'load notes.txt' 'crash leader' 'cat notes.txt' | jangada) == *'first line'* ]] ||
        fail "the prompt of $1 has lost the file"
    for run in first second; do
        jangada cluster up --servers 1 >"$run" &
        await "the cluster is up" grep -q ^up "$run"
        eval "$(jangada cluster env)"
        [[ $run == second ]] || jangada put notes.txt
        jangada cat notes.txt | cmp - notes.txt
        jangada cluster down
        wait $!
    done
    cd "$work"
}

# service PREFIX: the pages, the completions, and the unit's command as the unit's user.
service() {
    local unit n
    [[ $(readelf --sections "$1/bin/jangada") != *symtab* ]] || fail "$1/bin/jangada is not stripped"
    [[ $(man --where jangada-serve) == "$1"/*man/man1/* ]] || fail "there is no manual page in $1"
    bash -c '. "$0" && complete -p jangada' "$1/share/bash-completion/completions/jangada"
    test -s "$1/share/jangada/alerts.yml" -a -s "$1/share/jangada/dashboard.json"
    unit=$(systemd-analyze verify jangada@1.service 2>&1) && [[ $unit != *jangada* ]] ||
        fail "systemd-analyze says: $unit"

    rm -rf machines && jangada cluster create 127.0.0.1,127.0.0.2,127.0.0.3 --s3 --dir machines >/dev/null
    install -d -o jangada -g jangada -m 700 /var/lib/jangada
    for n in 1 2 3; do
        install -D -o jangada -g jangada -m 600 -t /etc/jangada "machines/$n"/*
        unit=$(sed -n "s/%i/$n/; s/^ExecStart=//p" "$1/lib/systemd/system/jangada@.service")
        [[ $unit == "$1/bin/jangada "* ]] || fail "the unit runs $unit"
        STATE_DIRECTORY=/var/lib/jangada setpriv --reuid jangada --regid jangada --clear-groups $unit --log error >/dev/null &
    done
    eval "$(jangada cluster env --dir machines/client)"
    await "the services are a cluster" jangada status
    eval "$(jangada key create admin --admin '*')"
    curl -fsS --noproxy '*' --retry 5 --cacert "$AWS_CA_BUNDLE" -X PUT "${JANGADA_S3_ENDPOINTS##*,}/notes" \
        --aws-sigv4 "aws:amz:$AWS_REGION:s3" --user "$AWS_ACCESS_KEY_ID:$AWS_SECRET_ACCESS_KEY" \
        -H 'x-amz-content-sha256: UNSIGNED-PAYLOAD'
    jobs -p | xargs kill && wait
    jangada log verify /var/lib/jangada/1 >/dev/null
}

# Whatever an installation changes is gone with this process.
private_system() {
    local folder
    ip link set lo up
    mount -t tmpfs none "$work/changes"
    mount -t tmpfs none /run
    for folder in etc usr var; do
        mkdir "$work/changes/$folder"{,.work}
        mount -t overlay none "/$folder" \
            -o "lowerdir=/$folder,upperdir=$work/changes/$folder,workdir=$work/changes/$folder.work"
    done
    export PATH=/usr/local/bin:/usr/bin:/bin:/usr/sbin:/sbin
}

from_cargo() {
    PATH=$work/cargo:$PATH main_job "$work/cargo/jangada"
}

from_archive() {
    eval "$(shown tar)"
    main_job /usr/local/bin/jangada
    service /usr/local
}

from_debian_package() {
    eval "$(shown dpkg)"
    main_job /usr/bin/jangada
    service /usr
    dpkg --purge jangada
    [[ ! -e /usr/bin/jangada && -s /etc/jangada/1.toml && -d /var/lib/jangada/1/log ]] ||
        fail "a purge must remove the program, and leave settings and data"
}

if [[ ${1-} == --inside ]]; then
    work=$PWD
    private_system
    "$2"
    exit
fi

[[ -x ${1-} ]] || fail "usage: tests/packages.sh PROGRAM"
work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
mkdir "$work"/{cargo,changes} && cp "$1" "$work/cargo/jangada"
DPKG_DEB_COMPRESSOR_TYPE=none "$root/scripts/package" --program "$1" --out "$work"
if ! unshare --mount --net --pid --fork true 2>/dev/null; then
    echo "SKIPPED installing the packages: only root can install them into a system of their own"
    exit
fi
cd "$work"
for way in from_cargo from_archive from_debian_package; do
    echo "-- ${way//_/ }"
    unshare --mount --net --pid --mount-proc --kill-child "$root/tests/packages.sh" --inside "$way"
done
