#!/bin/sh
# Installs what `make test-all PART=helm` needs into <repo root>/.cache/helm:
#   bin    helm, the servers of Kubernetes with the kubelet, etcd and docker-compose (conda-forge)
#   crds   the Prometheus Operator's definitions of ServiceMonitor and PrometheusRule (from its Go module)
# Needs micromamba, but not root. Installs only what is missing.
set -eu
umask 022

prefix=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache/helm

if [ ! -f "$prefix/installed" ]; then
	if ! command -v micromamba >/dev/null 2>&1; then
		echo 'helm.sh: micromamba not found: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html' >&2
		exit 1
	fi
	echo "installing helm, kube-apiserver, etcd and docker-compose into $prefix"
	rm -rf "$prefix"
	micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$prefix" \
		kubernetes-helm=4.2.0 kubernetes-server=1.34.3 etcd docker-compose=5.5.1
	touch "$prefix/installed"
fi

if [ ! -d "$prefix/crds" ]; then
	module=github.com/prometheus-operator/prometheus-operator@v0.85.0
	(cd "$prefix" && "${GO:-go}" mod download "$module")
	mkdir -p "$prefix/crds.new"
	for kind in servicemonitors prometheusrules; do
		cat "$("${GO:-go}" env GOMODCACHE)/$module/example/prometheus-operator-crd/monitoring.coreos.com_$kind.yaml" >"$prefix/crds.new/$kind.yaml"
	done
	mv "$prefix/crds.new" "$prefix/crds"
fi
