#!/usr/bin/env bash
# Download the Go programs for the interoperability tests into the given directory, unless they are
# already installed. Debian's packages are only unpacked, which needs no root access and starts no
# service. Docker Compose comes from conda-forge, because Debian 12 has only its first version. If no
# package archive is reachable, the tests are skipped.
#
# The guide's Go counter is built into that directory too, and again when its source has changed. Go
# and memberlist come from Debian 13, because the memberlist of Debian 12 has no labels.
#
# Debian's Alertmanager reads two templates from a fixed path. They are copied there if the current
# user has permission; otherwise the Alertmanager test is skipped.
set -uo pipefail

folder=$1
templates=/usr/share/prometheus/alertmanager
counter_source=$(dirname "$0")/../../docs/examples/go_counter.go
go_version=1.24
go_packages=(
    golang-$go_version-{go,src}
    golang-github-hashicorp-{memberlist,errwrap,golang-lru}-dev
    golang-github-hashicorp-go-{immutable-radix,msgpack,multierror,sockaddr}-dev
    golang-github-{armon-go-metrics,google-btree,miekg-dns}-dev
    golang-golang-x-{net,sys}-dev
)
mkdir -p "$folder"
PATH=$folder:$PATH

# Usage: unpack DIRECTORY PACKAGE...
# If the directory has a sources.list, that replaces the machine's sources.
unpack() {
    local into=$1
    shift
    local apt=(timeout 300 apt-get -qq -o "Dir::State::Lists=$into/lists" -o "Dir::Cache=$into/cache"
        -o APT::Sandbox::User=)
    if [ -f "$into/sources.list" ]; then
        apt+=(-o "Dir::Etc::SourceList=$into/sources.list" -o Dir::Etc::SourceParts=-)
    fi
    mkdir -p "$into"/{lists,cache/archives}/partial
    "${apt[@]}" update && (cd "$into" && "${apt[@]}" download "$@") || return 1
    for package in "$into"/*.deb; do
        dpkg-deb -x "$package" "$into" || return 1
    done
}

get_programs() {
    unpack "$work" "$@" || return 1
    mv "$work"/usr/bin/* "$folder" || return 1
    if [ -d "$work$templates" ] && [ -w /usr/share ]; then
        mkdir -p "$templates" && cp "$work$templates"/*.tmpl "$templates"
    fi
}

get_go() {
    local archive
    archive=$(apt-get indextargets --no-release-info --format '$(RELEASE) $(REPO_URI)' |
        awk '$1 ~ /^(bookworm|trixie|stable)$/ && $2 ~ /\/debian\/$/ { print $2; exit }')
    if [ -z "$archive" ]; then
        echo "apt's sources name no archive of Debian"
        return 1
    fi
    mkdir -p "$work/go"
    echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $archive trixie main" \
        >"$work/go/sources.list"
    unpack "$work/go" "${go_packages[@]}"
}

# Without optimization, the standard library compiles faster.
build_counter() {
    local root=$work/go/usr/lib/go-$go_version
    GOROOT=$root GOPATH=$work/go/usr/share/gocode GOCACHE=$work/go/built GO111MODULE=off GOFLAGS= \
        CGO_ENABLED=0 "$root/bin/go" build -gcflags='all=-N -l' -o "$folder/go_counter" "$counter_source"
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
    if ! get_programs "${missing[@]}" >"$work/log" 2>&1; then
        echo "could not get ${missing[*]}; tests that need them are skipped:"
        tail -n 3 "$work/log"
    fi
fi
if ! has_compose && ! get_compose >"$work/log" 2>&1; then
    echo "could not get Docker Compose; the test that needs it is skipped:"
    tail -n 3 "$work/log"
fi
if [ "$counter_source" -nt "$folder/go_counter" ]; then
    rm -f "$folder/go_counter"
    if get_go >"$work/log" 2>&1; then
        build_counter # an error here is the example's, so it fails the script
    else
        echo "could not get Go and memberlist; the tests of the Go counter are skipped:"
        tail -n 3 "$work/log"
    fi
fi
