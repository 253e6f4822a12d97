#!/usr/bin/env bash
# Installs the programs that `deno task test:all` needs, on Debian, as root.
# Usage: install.sh FOLDER [--extended], which `deno task test:all --install` runs.
# --extended adds what only the extended tests need.
#
# Libraries and plain tools are installed with apt. Servers are unpacked into the folder, so that
# none is started as a service. What is there already is left alone.
set -uo pipefail
tools=${1:?Name the folder for the programs.}
mkdir -p "$tools/bin"
PATH="$PATH:/usr/sbin:/sbin:$tools/bin"

link() { ln -sf "$@" "$tools/bin/"; }

install_packages() {
  local wanted=()
  command -v serf >/dev/null || wanted+=(serf)
  command -v go >/dev/null || wanted+=(golang-go)
  [ -d /usr/share/gocode/src/github.com/hashicorp/memberlist ] ||
    wanted+=(golang-github-hashicorp-memberlist-dev)
  command -v ip >/dev/null || wanted+=(iproute2)
  command -v nft >/dev/null || wanted+=(nftables)
  command -v qemu-system-x86_64 >/dev/null || wanted+=(qemu-system-x86)
  command -v qemu-img >/dev/null || wanted+=(qemu-utils)
  command -v syslinux >/dev/null || wanted+=(syslinux) # With mtools, it makes the guest's disk.
  command -v mcopy >/dev/null || wanted+=(mtools)
  command -v iperf3 >/dev/null || wanted+=(iperf3)
  command -v chromium >/dev/null || wanted+=(chromium)
  command -v openssl >/dev/null || wanted+=(openssl)
  command -v zsh >/dev/null || wanted+=(zsh)
  command -v fish >/dev/null || wanted+=(fish)
  command -v faketime >/dev/null || wanted+=(faketime)
  ldconfig -p | grep -F liblz4.so.1 >/dev/null || wanted+=(liblz4-1)
  command -v dnsmasq >/dev/null || wanted+=(dnsmasq-base) # Without its service.
  command -v mariadbd >/dev/null || wanted+=(mariadb-server-core) # Without its service.
  command -v mariadb >/dev/null || wanted+=(mariadb-client-core)
  [ "${#wanted[@]}" -gt 0 ] || return 0
  echo "Installing ${wanted[*]} for the tests."
  command -v apt-get >/dev/null || return 1
  local apt=(timeout 900 env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=120)
  "${apt[@]}" update >/dev/null || true # What is known may do.
  "${apt[@]}" install -y --no-install-recommends "${wanted[@]}" >/dev/null
}

# Unpacked rather than installed, since their packages would start servers.
# unpack PACKAGE PROGRAM...
unpack() {
  local package=$1 into="$tools/$1" program missing=0
  shift
  for program in "$@"; do command -v "$program" >/dev/null || missing=1; done
  [ "$missing" -eq 1 ] || return 0
  command -v apt-get >/dev/null || return 1
  echo "Unpacking $package for the tests."
  local apt=(timeout 120 apt-get -qq -o APT::Sandbox::User=root -o DPkg::Lock::Timeout=60)
  mkdir -p "$into"
  if ! (cd "$into" && "${apt[@]}" download "$package") 2>/dev/null; then
    "${apt[@]}" update >/dev/null || return 1
    (cd "$into" && "${apt[@]}" download "$package") || return 1
  fi
  dpkg -x "$into/$package"_*.deb "$into" || return 1
  for program in "$@"; do link "$into"/usr/*bin/"$program" || return 1; done
}

# unpack_from RELEASE PACKAGE: unpacks a package of another Debian release under $tools/RELEASE.
unpack_from() {
  command -v apt-get >/dev/null || return 1
  echo "Unpacking $2 from Debian $1 for the tests."
  local into="$tools/$1" mirror
  mirror=$(apt-get indextargets --format '$(REPO_URI)' 'Created-By: Packages' | grep -m 1 '/debian/$')
  mkdir -p "$into/lists/partial" "$into/archives/partial"
  echo "deb [signed-by=/usr/share/keyrings/debian-archive-keyring.gpg] $mirror $1 main" \
    >"$into/sources.list"
  local apt=(timeout 120 apt-get -qq -o APT::Sandbox::User=root -o Dir::Cache="$into"
    -o Dir::State::Lists="$into/lists" -o Dir::Etc::SourceParts=/dev/null
    -o Dir::Etc::SourceList="$into/sources.list")
  "${apt[@]}" update >/dev/null && (cd "$into" && "${apt[@]}" download "$2") || return 1
  dpkg -x "$into/$2"_*.deb "$into"
}

# Debian has had no Consul since bullseye, which the mirror of this machine may still hold.
unpack_consul() {
  command -v consul >/dev/null && return 0
  unpack_from bullseye consul && link "$tools/bullseye/usr/bin/consul"
}

# The etcd suites run against 3.5 as well as the 3.4 on PATH.
unpack_etcd_35() {
  [ -x "$tools/bin/etcd-3.5" ] && return 0
  unpack_from trixie etcd-server && ln -sf "$tools/trixie/usr/bin/etcd" "$tools/bin/etcd-3.5"
}

# A few tests also run against the newest etcd that conda-forge has.
install_conda_etcd() {
  [ -x "$tools/bin/etcd-conda" ] && return 0
  conda_install etcd etcd && ln -sf "$tools/conda/etcd/bin/etcd" "$tools/bin/etcd-conda"
}

# Debian's package would create and start a system cluster. The tests start servers of their own.
install_postgres() {
  compgen -G '/usr/lib/postgresql/*/bin/postgres' >/dev/null && return 0
  command -v apt-get >/dev/null || return 1
  echo "Installing postgresql for the tests."
  local apt=(timeout 600 env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=120)
  local settings=/etc/postgresql-common/createcluster.d
  mkdir -p "$settings" && echo "create_main_cluster = false" >"$settings/mycnet-tests.conf" || return 1
  "${apt[@]}" update >/dev/null || true
  local code=0
  "${apt[@]}" install -y --no-install-recommends postgresql >/dev/null || code=$?
  rm -f "$settings/mycnet-tests.conf"
  return "$code"
}

# conda_install NAME SPEC...: installs conda-forge packages under $tools/conda/NAME.
conda_install() {
  command -v micromamba >/dev/null || { echo "Installing ${*:2} needs micromamba." >&2 && return 1; }
  echo "Installing ${*:2} from conda-forge for the tests."
  timeout 600 micromamba create -q -y -r "$tools/mamba" -p "$tools/conda/$1" \
    -c conda-forge "${@:2}" >/dev/null
}

conda_program() {
  command -v "$1" >/dev/null && return 0
  conda_install "$1" "$1" && link "$tools/conda/$1/bin/$1"
}

# The control plane and kubectl, for the Kubernetes tests.
install_kubernetes() {
  command -v kube-apiserver >/dev/null && command -v kubectl >/dev/null && return 0
  conda_install kubernetes kubernetes-server=1.34 kubernetes-client=1.34 &&
    link "$tools"/conda/kubernetes/bin/kube*
}

# unpack_with_libraries PACKAGE: installs only its libraries, since the package would start a server.
unpack_with_libraries() {
  command -v "$1" >/dev/null && return 0
  unpack "$1" "$1" || return 1
  local libraries
  mapfile -t libraries < <(apt-cache depends "$1" | sed -n 's/^ *Depends: \(lib.*\)/\1/p')
  timeout 300 env DEBIAN_FRONTEND=noninteractive apt-get -qq -o DPkg::Lock::Timeout=120 \
    install -y --no-install-recommends --no-upgrade "${libraries[@]}" >/dev/null
}

# An S3-compatible store, for the tests of backups.
install_seaweedfs() {
  command -v weed >/dev/null && return 0
  conda_install seaweedfs seaweedfs && link "$tools/conda/seaweedfs/bin/weed"
}

install_consul() { unpack_consul || conda_program consul; }

# An older Deno, for the tests that compare versions.
install_old_deno() {
  [ -x "$tools/bin/deno-old" ] && return 0
  conda_install deno deno=2.8.0 && ln -sf "$tools/conda/deno/bin/deno" "$tools/bin/deno-old"
}

# The oldest Node.js that runs a worker. It stays off the PATH, whose Node may be older.
install_worker_node() {
  [ -x "$tools/bin/node-24" ] && return 0
  conda_install node-24 nodejs=24 && ln -sf "$tools/conda/node-24/bin/node" "$tools/bin/node-24"
}

# Docker, containerd and what a kubelet calls. They stay off the PATH: only a sandbox runs them.
unpack_container_engine() {
  local into="$tools/containers" package program
  [ -x "$into/bin/conntrack" ] && return 0
  echo "Unpacking Docker and containerd for the tests."
  mkdir -p "$into/packages" "$into/bin"
  (cd "$into/packages" && timeout 600 apt-get -qq -o APT::Sandbox::User=root download docker.io \
    containerd runc containernetworking-plugins debootstrap tini conntrack iptables libip4tc2 \
    libip6tc2 libxtables12 libnetfilter-conntrack3 libnfnetlink0) || return 1
  for package in "$into"/packages/*.deb; do dpkg -x "$package" "$into/root" || return 1; done
  rm -r "$into/packages"
  for program in ip{,6}tables{,-save,-restore}; do
    wrap_unpacked "$program" "xtables-nft-multi $program"
  done
  wrap_unpacked conntrack conntrack
}

# wrap_unpacked NAME COMMAND: writes a script that runs an unpacked program with its libraries.
wrap_unpacked() {
  local into="$tools/containers" libraries
  libraries="$into/root/usr/lib/$(uname -m)-linux-gnu"
  cat >"$into/bin/$1" <<END
#!/bin/sh
export LD_LIBRARY_PATH=$libraries XTABLES_LIBDIR=$libraries/xtables
exec $into/root/usr/sbin/$2 "\$@"
END
  chmod +x "$into/bin/$1"
}

# The tests pull no image. They make their base images of this file system, and of Node.
bootstrap_debian() {
  local into="$tools/containers"
  [ -f "$into/debian.tar" ] && return 0
  echo "Bootstrapping Debian for the tests."
  rm -rf "$into/debian"
  DEBOOTSTRAP_DIR="$into/root/usr/share/debootstrap" timeout 900 unshare --mount \
    "$into/root/usr/sbin/debootstrap" --variant=minbase bookworm "$into/debian" >/dev/null &&
    tar -C "$into/debian" --exclude=./var/{cache,lib}/apt --exclude=./usr/share/{doc,locale,man} \
      -cf "$into/debian.part" . &&
    mv "$into/debian.part" "$into/debian.tar" && rm -r "$into/debian"
}

install_image_node() { [ -x "$tools/conda/node/bin/node" ] || conda_install node nodejs=22; }

install_kubelet() {
  [ -x "$tools/conda/kubernetes/bin/kubelet" ] && return 0
  conda_install kubernetes kubernetes-{server,client,node}=1.34
}

steps=(install_packages "unpack prometheus prometheus promtool" "unpack etcd-server etcd"
  "unpack nginx nginx" unpack_etcd_35 install_consul install_postgres "conda_program actionlint"
  install_old_deno "conda_program docker-compose" install_seaweedfs install_conda_etcd
  install_worker_node)
if [ "${2:-}" = --extended ]; then
  steps+=("unpack_with_libraries haproxy" "unpack_with_libraries pgbouncer" install_kubernetes
    unpack_container_engine bootstrap_debian install_image_node install_kubelet)
fi

failed=0
for step in "${steps[@]}"; do
  $step || { echo "\"$step\" failed: the tests that need it cannot run." >&2 && failed=1; }
done
exit "$failed"
