# shellcheck shell=bash
# Reads the table of tiers, tiers.txt.

# checks_of SET: prints the checks of a line of the table. SET is a pattern for sed.
checks_of() {
    sed -n "s/^$1: //p" scripts/checks/tiers.txt | xargs
}

known_checks() {
    checks_of '[a-z]*'
}

slow_groups() {
    sed -n '/^test:/d; /^always:/d; s/^\([a-z]*\):.*/\1/p' scripts/checks/tiers.txt | xargs
}

# The date chooses the group, and not the commit, so that submitting again does not avoid a failure.
group_of_today() {
    local groups
    read -ra groups <<<"$(slow_groups)"
    echo "${groups[$(date -u +%s) / 86400 % ${#groups[@]}]}"
}

# is_among WORD LIST...: whether the word is in one of the lists, whose words are separated by spaces.
is_among() {
    [[ $1 != *" "* && -n $1 && " ${*:2} " == *" $1 "* ]]
}
