#!/bin/sh
# Installs RabbitMQ with its Erlang into <repo root>/.cache/rabbitmq, unless rabbitmq-server is on PATH:
#   from conda-forge if micromamba is on PATH (about 330 MB), else from the packages of Debian or Ubuntu.
# Needs no root. Does nothing when it is there. Concurrent calls wait for each other.
set -eu
umask 022

fail() {
	echo "rabbitmq.sh: $1" >&2
	exit 1
}

if command -v rabbitmq-server >/dev/null 2>&1; then
	exit 0
fi

cache=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache
mkdir -p "$cache"
cd -P "$cache"
[ ! -f rabbitmq/installed ] || exit 0
command -v flock >/dev/null 2>&1 || fail 'flock not found: install util-linux'
exec 9>rabbitmq.lock
flock 9
[ ! -f rabbitmq/installed ] || exit 0

# Both leave bin/erl and lib/rabbitmq.
conda() {
	micromamba create --quiet --yes --override-channels --channel conda-forge --prefix "$PWD/rabbitmq" rabbitmq-server=4.2
}

debian() {
	mkdir -p rabbitmq/bin
	cd rabbitmq
	# shellcheck disable=SC2046 # one word for each package
	apt-get download -qq rabbitmq-server erlang-asn1 $(apt-cache depends rabbitmq-server | grep -oE 'erlang-[a-z0-9-]+' | grep -v -e -hipe | sort -u) ||
		fail 'the packages of RabbitMQ cannot be downloaded: run apt-get update'
	for package in *.deb; do
		dpkg-deb --extract "$package" .
		rm "$package"
	done
	rm -rf lib # only units of systemd
	ln -s usr/lib lib
	# erl has the place of its installation written into it.
	sed -i "s|ROOTDIR=\"*/usr/lib/erlang\"*|ROOTDIR='$PWD/usr/lib/erlang'|" lib/erlang/bin/erl
	ln -s ../lib/erlang/bin/erl bin
	cd ..
}

echo "installing RabbitMQ into $PWD/rabbitmq"
rm -rf rabbitmq
if command -v micromamba >/dev/null 2>&1; then
	conda
elif command -v apt-get >/dev/null 2>&1; then
	debian
else
	fail 'neither rabbitmq-server, micromamba nor apt-get is on PATH: install one of them'
fi
touch rabbitmq/installed
