#!/bin/sh
# Installs what runs beside Postgres in some long tests into <repo root>/.cache/neighbours:
#   postgres-<major>/bin   all programs of Postgres, with pg_upgrade and pg_basebackup (conda-forge)
#   patroni/bin            Patroni (PyPI), with its Python and etcd (conda-forge)
#   pgbouncer              PgBouncer and its libraries (Debian or Ubuntu)
# Needs micromamba and apt-get, but not root. Installs only what is missing.
set -eu
umask 022

fail() {
	echo "neighbours.sh: $1" >&2
	exit 1
}

cache=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache
mkdir -p "$cache/neighbours"
cd -P "$cache/neighbours"

# once NAME COMMAND...: runs the command unless it has succeeded before.
once() {
	name=$1
	shift
	[ ! -f "$name/installed" ] || return 0
	echo "installing $name into $PWD"
	rm -rf "$name"
	"$@"
	touch "$name/installed"
}

conda() {
	command -v micromamba >/dev/null 2>&1 || fail 'micromamba not found: https://mamba.readthedocs.io/en/latest/installation/micromamba-installation.html'
	micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$PWD/$name" "$@"
}

patroni() {
	conda python=3.12 pip etcd
	patroni/bin/python -m pip install --quiet 'patroni[etcd3]==4.1.5' 'psycopg[binary]==3.3.10'
}

pgbouncer() {
	command -v apt-get >/dev/null 2>&1 || fail 'apt-get not found: PgBouncer comes from the packages of Debian or Ubuntu'
	mkdir pgbouncer
	# shellcheck disable=SC2046 # one word for each package
	(cd pgbouncer && apt-get download -qq pgbouncer $(apt-cache depends pgbouncer | grep -oE 'lib(event|c-ares|cares)[^ >]*')) ||
		fail 'the packages of PgBouncer cannot be downloaded: run apt-get update'
	for package in pgbouncer/*.deb; do
		dpkg-deb --extract "$package" pgbouncer
	done
}

once pgbouncer pgbouncer
once patroni patroni
for major in 15 17 18; do
	once "postgres-$major" conda "postgresql=$major"
done
