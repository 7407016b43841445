#!/usr/bin/env bash
# Run checks.py with Windows Python under Wine, in a network namespace of its own.
#
# Usage: run.sh PYTHON FOLDER [PYTEST OPTION...]
# PYTHON runs pytest and the members on Linux. FOLDER keeps Windows Python between runs. If a program
# is missing or a download fails, this says so and exits with 0, or with 1 if REQUIRE_PROGRAMS is set.
set -euo pipefail
cd "$(dirname "$0")/../.."

python=$1
version=${WINDOWS_VERSION:-3.13}
windows=$(realpath -m "$2/$version")
shift 2
packages=$windows/Lib/site-packages

skip() {
    echo "make windows is skipped: $1"
    [ -z "${REQUIRE_PROGRAMS:-}" ] || exit 1
    exit 0
}

# Usage: fetch WHAT COMMAND...
fetch() {
    local what=$1 output
    shift
    output=$(timeout 600 "$@" 2>&1) || skip "cannot download $what: $(tail -n 3 <<<"$output")"
}

[ "$(uname -sm)" = "Linux x86_64" ] || skip "it needs Linux on x86-64"
PATH=$PATH:/usr/lib/wine:/usr/sbin
for needed in wine64:wine64 ld:binutils ip:iproute2 {unshare,setarch}:util-linux; do
    command -v "${needed%:*}" >/dev/null || skip "it needs ${needed%:*}, from Debian's package ${needed#*:}"
done
# Every process in the PID namespace, including Wine's server, ends with the checks.
# Debian's Wine has no preloader. With random addresses, the heap of a new process sometimes covers
# 0x7ffe0000, where Windows keeps shared data, and the process dies before it runs any code.
isolated=(unshare --map-root-user --net --pid --fork --mount-proc --kill-child setarch --addr-no-randomize)
"${isolated[@]}" ip link set lo up 2>/dev/null || skip "it needs permission to create namespaces"

work=$(mktemp -d)
trap 'rm -rf "$work"' EXIT
install=("$python" -m pip install --quiet --no-compile --upgrade --target "$packages"
    --platform win_amd64 --python-version "$version" --only-binary :all: -c constraints.txt)
"$python" -m hatchling build -t wheel -d "$work"
wheel=$(echo "$work"/*.whl)

stamp=$(cat pyproject.toml constraints.txt tests/windows/run.sh | cksum)
if [ "$(cat "$windows/stamp" 2>/dev/null)" != "$stamp" ]; then
    command -v micromamba >/dev/null || skip "it needs micromamba, to download Windows Python"
    rm -rf "$windows"
    fetch "Windows Python" micromamba create --yes --quiet --prefix "$windows" --platform win-64 \
        --root-prefix "$work/mamba" --override-channels -c conda-forge "python=$version"
    # pip evaluates markers for this system, so the dependencies that only Windows has are named.
    fetch "the dependencies" "${install[@]}" --group test "$wheel[cli]" cffi colorama tzdata
    # Wine 8 lacks the ioctl with which trio looks for layered network drivers,
    sed -i 's/which=WSAIoctls.SIO_BSP_HANDLE_SELECT/which=WSAIoctls.SIO_BASE_HANDLE/' \
        "$packages/trio/_core/_io_windows.py"
    # a function that Python's WMI module calls (without the module, Python asks elsewhere),
    rm -f "$windows/DLLs/_wmi.pyd"
    # and the library from which extensions in Rust get random bytes.
    printf 'LIBRARY bcryptprimitives.dll\nEXPORTS\nProcessPrng = advapi32.SystemFunction036\n' >"$work/random.def"
    ld -m i386pep --shared -e 0 -o "$windows/bcryptprimitives.dll" "$work/random.def"
    echo "$stamp" >"$windows/stamp"
fi
"${install[@]}" --quiet --quiet --no-index --no-deps "$wheel"

unset PYTHONDONTWRITEBYTECODE DISPLAY
export HOME=$work TMPDIR=$work XDG_RUNTIME_DIR=$work WINDOWS_PYTHON=$windows/python.exe
export WINEPREFIX=$work/wine WINEPATH=Z:$windows/Library/bin WINEDEBUG=-all
export WINEDLLOVERRIDES="mscoree,mshtml,winemenubuilder.exe,winedbg.exe="
mkdir "$WINEPREFIX"
"${isolated[@]}" bash -ec '
    ip link set lo up
    "$(command -v wineserver64 || command -v wineserver)" --persistent
    wine64 winecfg -v win10 >"$TMPDIR/log" 2>&1 || { cat "$TMPDIR/log"; exit 1; }
    "$@"; exit
' bash "$python" -m pytest -q tests/windows/checks.py "$@"
