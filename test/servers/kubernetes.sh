#!/bin/sh
# Installs what `make test-all PART=kubernetes` needs beside the programs of helm.sh:
#   .cache/kubernetes              kubectl (conda-forge)
#   .cache/neighbours/walferry-cri containerd, runc and the network plugins (Debian)
# Needs micromamba and apt-get, but not root. Installs only what is missing.
set -eu
umask 022

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
prefix=$(dirname -- "$(dirname -- "$here")")/.cache/kubernetes

sh "$here/helm.sh"

if [ ! -f "$prefix/installed" ]; then
	echo "installing kubectl into $prefix"
	rm -rf "$prefix"
	micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$prefix" kubernetes-client=1.34.3
	touch "$prefix/installed"
fi

# The name is not containerd, because one on PATH would come without the plugins.
sh "$here/debian.sh" walferry-cri usr/bin/containerd containerd runc containernetworking-plugins
