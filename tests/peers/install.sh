#!/usr/bin/env bash
# Puts the programs in Go that the tests beside this file talk to into a folder, unless they are
# installed. They are unpacked from Debian's packages, not installed: that needs no root and starts no
# service. Without a package archive the tests are skipped.
#
# Debian's Alertmanager reads two templates at a fixed path. They are put there if this user may do
# that; otherwise its test is skipped.
set -uo pipefail

folder=$1
templates=/usr/share/prometheus/alertmanager
mkdir -p "$folder"
PATH=$folder:$PATH

unpack() {
    local apt=(timeout 300 apt-get -qq -o "Dir::State::Lists=$work/lists" -o "Dir::Cache=$work/cache"
        -o APT::Sandbox::User=)
    mkdir -p "$work"/{lists,cache/archives}/partial
    "${apt[@]}" update && (cd "$work" && "${apt[@]}" download "$@") || return 1
    for package in "$work"/*.deb; do
        dpkg-deb -x "$package" "$work" || return 1
    done
    mv "$work"/usr/bin/* "$folder" || return 1
    if [ -d "$work$templates" ] && [ -w /usr/share ]; then
        mkdir -p "$templates" && cp "$work$templates"/*.tmpl "$templates"
    fi
}

missing=()
for package in serf prometheus prometheus-alertmanager; do
    command -v "$package" >/dev/null || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ]; then
    work=$(mktemp -d)
    trap 'rm -rf "$work"' EXIT
    if ! unpack "${missing[@]}" >"$work/log" 2>&1; then
        echo "could not get ${missing[*]}; tests that need them are skipped:"
        tail -n 3 "$work/log"
    fi
fi
