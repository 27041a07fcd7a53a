# shellcheck shell=bash
# Carries compiled third-party libraries from one target directory to another, and through the cache to the next
# fresh clone. Our own crates are never carried: cargo compares only the times of their sources, and could take the
# build of another commit for fresh.

# pack_libraries TARGET FOLDER...: writes a tar file with the libraries in these folders of a target directory.
# Fingerprints come first: cargo may be at work, and writes each when its library is complete.
pack_libraries() (
    shopt -s nullglob
    cd "$1" || exit
    for folder in "${@:2}"; do
        for file in "$folder"/{.fingerprint/*,build/*,deps/*.{rlib,rmeta,so,dylib,a}}; do
            [[ ${file##*/} == *jangada* ]] || echo "$file"
        done
    done | tar -cf - --format=pax -T -
)

# The cache has one entry for each compiler. It starts over when this text changes, so that outdated libraries do not
# pile up in it.
versions_and_profiles() {
    sed -n '/^checksum/p' Cargo.lock && sed -n '/^#/d; /^\[profile/,$p' Cargo.toml
}

# Fills a new target directory from the cache. Each folder is renamed into place when it is complete.
restore_libraries() {
    local cached folder staged=target/restoring
    cached=$(scripts/cached libraries "$(rustc -vV)" false) || return 0
    [[ $(cat "$cached/built-from") == "$(versions_and_profiles)" ]] || return 0
    rm -rf "$staged" && mkdir -p "$staged"
    if tar -xf "$cached/libraries.tar" -C "$staged"; then
        for folder in "$staged"/*; do [[ -e target/${folder##*/} ]] || mv "$folder" target; done
    fi
    rm -rf "$staged"
}

# Replaces the cached libraries with those that this run has restored and built.
save_libraries() {
    export -f pack_libraries pack_all_libraries versions_and_profiles
    scripts/cached --replace libraries "$(rustc -vV)" pack_all_libraries >/dev/null ||
        echo "scripts/check: the libraries could not be cached, so the next fresh clone builds them again"
}

pack_all_libraries() (
    versions_and_profiles >"$FOLDER/built-from"
    cd target && pack_libraries . {.,*,*/*}/{debug,release} >"$FOLDER/libraries.tar"
)
