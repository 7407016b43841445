#!/bin/bash
# fetch.sh CACHE PART...: unpack the programs of each part into a folder. Nothing is installed.
set -euo pipefail
cache=$1
shift
cd "$cache"

debian() {  # without the packages' scripts, which would start daemons
    rm -rf packages && mkdir packages
    (cd packages && apt-get -qq -o APT::Sandbox::User=root download "$@")
    for each in packages/*.deb; do dpkg -x "$each" debian; done
    rm -r packages
}

mirror() {
    apt-get indextargets --format '$(REPO_URI)' 'Label: Debian' | sed -n 1p
}

apt_of_debian_13() {  # with package lists in the current folder, so that the host's stay as they are
    apt-get -qq -o APT::Sandbox::User=root -o Dir::Cache="$PWD" -o Dir::State::Lists="$PWD/lists" \
        -o Dir::Etc::SourceList="$PWD/sources.list" -o Dir::Etc::SourceParts=- "$@"
}

forge() {
    micromamba create -q -y --override-channels -c conda-forge -p "$cache/$1" "${@:2}"
}

for part in "$@"; do
    [ -e "$part.done" ] && continue
    echo "fetching $part into $cache"
    case $part in
    docker)
        debian docker.io containerd runc tini containernetworking-plugins iptables libip4tc2 \
            libip6tc2 libxtables12 libnetfilter-conntrack3 libnfnetlink0 libnftnl11
        for each in iptables iptables-save iptables-restore ip6tables; do
            ln -sf xtables-legacy-multi "debian/usr/sbin/$each"
        done
        forge compose docker-compose=2
        ;;
    rootfs)  # Debian 13 has Python 3.13, and stands in for the images that the Dockerfiles name.
        debian mmdebstrap
        rm -rf rootfs
        unshare --mount debian/usr/bin/mmdebstrap --quiet --mode=root --variant=apt \
            --skip=chroot/mount --dpkgopt=force-unsafe-io \
            --include=python3-venv,python-is-python3,git,netbase trixie rootfs "$(mirror)"
        ;;
    kubernetes-*)
        forge "$part" etcd coredns kubernetes-{server,node,client}="${part#*-}"
        ;;
    monitoring)
        debian prometheus
        ;;
    gvisor)  # Debian 12's runsc is from 2022.
        rm -rf packages && mkdir -p packages/lists/partial
        echo "deb $(mirror) trixie main" >packages/sources.list
        (cd packages && apt_of_debian_13 update && apt_of_debian_13 download runsc)
        dpkg -x packages/runsc_*.deb gvisor
        rm -r packages
        ;;
    esac
    touch "$part.done"
done
