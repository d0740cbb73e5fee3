#!/bin/sh
# Fetches ElasticMQ (see elasticmq/pom.xml) into <repo root>/.cache/servers/elasticmq/lib.
# Needs Maven. Does nothing when it is there. Concurrent calls wait for each other.
set -eu
umask 022

fail() {
	echo "elasticmq.sh: $1" >&2
	exit 1
}

here=$(CDPATH='' cd -- "$(dirname -- "$0")" && pwd)
cache=$(CDPATH='' cd -- "$here/../.." && pwd)/.cache
dest=$cache/servers/elasticmq
pom=$here/elasticmq/pom.xml

# The copy of the pom is written last, so that an interrupted run counts as nothing.
complete() { [ -d "$dest/lib" ] && cmp -s "$pom" "$dest/pom.xml"; }

if complete; then
	exit 0
fi
command -v flock >/dev/null 2>&1 || fail 'flock not found: install util-linux'
command -v mvn >/dev/null 2>&1 || fail 'mvn not found: install Maven and Java 17 or newer (Debian and Ubuntu: apt-get install maven)'

mkdir -p "$dest"
exec 9>"$dest/lock"
flock 9
if complete; then
	exit 0 # another call has done it meanwhile
fi

echo "fetching ElasticMQ with Maven into $dest (about 37 MB, once)"
rm -rf "$dest/pom.xml" "$dest/lib"
mvn --quiet --batch-mode --file "$pom" "-Dmaven.repo.local=$cache/m2" -DincludeScope=runtime "-DoutputDirectory=$dest/lib" \
	org.apache.maven.plugins:maven-dependency-plugin:3.8.1:copy-dependencies ||
	fail 'Maven failed (see above): check the network and ~/.m2/settings.xml, then run again'
cp "$pom" "$dest/pom.xml"
