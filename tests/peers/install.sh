#!/usr/bin/env bash
# Download the Go programs for the interoperability tests into the given directory, unless they are
# already installed. Debian's packages are only unpacked, which needs no root access and starts no
# service. Docker Compose comes from conda-forge, because Debian 12 has only its first version. If no
# package archive is reachable, the tests are skipped.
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

has_compose() {
    [[ $(docker-compose version --short 2>/dev/null) == [2-9].* ]]
}

get_compose() {
    timeout 300 micromamba create --yes --quiet --prefix "$work/compose" --root-prefix "$work/mamba" \
        --override-channels -c conda-forge docker-compose=2 &&
        cp "$(find "$work/compose" -name docker-compose -type f -print -quit)" "$folder"
}

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
missing=()
for package in serf prometheus prometheus-alertmanager; do
    command -v "$package" >/dev/null || missing+=("$package")
done
if [ ${#missing[@]} -gt 0 ]; then
    if ! unpack "${missing[@]}" >"$work/log" 2>&1; then
        echo "could not get ${missing[*]}; tests that need them are skipped:"
        tail -n 3 "$work/log"
    fi
fi
if ! has_compose && ! get_compose >"$work/log" 2>&1; then
    echo "could not get Docker Compose; the test that needs it is skipped:"
    tail -n 3 "$work/log"
fi
