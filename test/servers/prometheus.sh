#!/bin/sh
# Installs Prometheus and promtool into <repo root>/.cache/neighbours/prometheus, from the package of Debian or Ubuntu.
# Needs apt-get, but not root: it keeps its own list of packages. Does nothing if they are there.
set -eu
umask 022

fail() {
	echo "prometheus.sh: $1" >&2
	exit 1
}

dir=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache/neighbours/prometheus
[ ! -f "$dir/installed" ] || exit 0
command -v apt-get >/dev/null 2>&1 || fail 'apt-get not found: Prometheus comes from the packages of Debian or Ubuntu'
echo "installing Prometheus into $dir"
rm -rf "$dir"
mkdir -p "$dir/apt/lists/partial"
cd -P "$dir/apt"
own="-o Dir::State::Lists=$PWD/lists -o Dir::Cache=$PWD -o APT::Sandbox::User=$(id -un)"
# shellcheck disable=SC2086 # one word for each option
{
	apt-get -qq $own update || fail 'the list of packages cannot be downloaded'
	# Newer releases have promtool in a package of its own.
	apt-get -qq $own download prometheus $(apt-cache $own pkgnames promtool) || fail 'the package cannot be downloaded'
}
for package in *.deb; do
	dpkg-deb --extract "$package" "$dir"
done
cd "$dir"
rm -rf apt
touch installed
