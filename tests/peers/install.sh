#!/usr/bin/env bash
# Download the Go programs for the interoperability tests into the given directory, unless they are
# already installed. Debian's packages are only unpacked, which needs no root access and starts no
# service. If no package archive is reachable, the tests are skipped.
#
# Debian's Alertmanager reads two templates from a fixed path. They are copied there if the current
# user has permission; otherwise the Alertmanager test is skipped.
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
