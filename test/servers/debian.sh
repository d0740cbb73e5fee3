#!/bin/sh
# Usage: debian.sh PROGRAM FILE PACKAGE...
# Unless PROGRAM is on PATH, unpacks these packages of Debian, and those they need that the machine lacks, into
# <repo root>/.cache/neighbours/PROGRAM. There, start/PROGRAM runs FILE of the packages.
# Needs apt-get, but not root: it keeps its own list of packages. Does nothing if the program is there.
set -eu
umask 022

fail() {
	echo "debian.sh: $1" >&2
	exit 1
}

program=$1 file=$2
shift 2
dir=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache/neighbours/$program
if command -v "$program" >/dev/null 2>&1 || [ -x "$dir/start/$program" ]; then
	exit 0
fi
command -v apt-get >/dev/null 2>&1 || fail "neither $program nor apt-get is on PATH: install $program"
echo "installing $program into $dir"
rm -rf "$dir"
mkdir -p "$dir/apt/lists/partial" "$dir/apt/archives/partial" "$dir/start"
cd -P "$dir"
apt() {
	apt-get -qq -o Dir::State::Lists="$PWD/apt/lists" -o Dir::Cache="$PWD/apt" -o Debug::NoLocking=true -o APT::Sandbox::User="$(id -un)" "$@"
}
apt update || fail 'the list of packages cannot be downloaded'
apt install --download-only --reinstall --no-install-recommends "$@" || fail "the packages cannot be downloaded: install $program"
for package in apt/archives/*.deb; do
	dpkg-deb --extract "$package" .
done
rm -rf apt

# Some libraries lie in folders of their own.
libraries=$(find "$PWD" -name 'lib*.so*' -exec dirname {} + | sort -u | paste -sd : -)
echo "<fontconfig><dir>$PWD/usr/share/fonts</dir><cachedir>$PWD/fontcache</cachedir></fontconfig>" >fonts.conf
cat >start/new <<END
#!/bin/sh
LD_LIBRARY_PATH='$libraries' FONTCONFIG_FILE='$PWD/fonts.conf' exec '$PWD/$file' "\$@"
END
chmod +x start/new
mv start/new "start/$program"
