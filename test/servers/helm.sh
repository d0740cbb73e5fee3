#!/bin/sh
# Installs what `make helm` runs into <repo root>/.cache/helm/bin: helm, kube-apiserver, etcd and docker-compose, from conda-forge.
# Needs micromamba, but not root. Does nothing if they are installed.
set -eu
umask 022

prefix=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache/helm
[ ! -f "$prefix/installed" ] || exit 0

if ! command -v micromamba >/dev/null 2>&1; then
	echo 'helm.sh: micromamba not found: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html' >&2
	exit 1
fi
echo "installing helm, kube-apiserver, etcd and docker-compose into $prefix"
rm -rf "$prefix"
micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$prefix" \
	kubernetes-helm=4.2.0 kubernetes-server=1.34.3 etcd docker-compose=5.5.1
touch "$prefix/installed"
