#!/bin/sh
# Usage, in the root of the repository: licenses.sh PACKAGE DIRECTORY
# Copies the licences and notices of Go, and of each module that PACKAGE links on Linux or macOS, into DIRECTORY.
# It fails if a module has no licence.
set -eu

package=$1
out=$2

# copy NAME ROOT FOLDER copies the texts in a folder of a module, and those in its parents up to ROOT.
copy() {
	folder=$3
	while [ "${#folder}" -ge "${#2}" ]; do
		for file in "$folder"/[Ll][Ii][Cc][Ee][Nn]* "$folder"/COPYING* "$folder"/NOTICE* "$folder"/PATENTS*; do
			target=$out/$1${file#"$2"}
			if [ -f "$file" ] && [ "${file##*.}" != go ] && [ ! -e "$target" ]; then
				mkdir -p "${target%/*}"
				cat "$file" >"$target" # unlike cp, this does not keep the read-only mode of Go's cache
			fi
		done
		folder=${folder%/*}
	done
	for file in "$out/$1"/[Ll][Ii][Cc][Ee][Nn]* "$out/$1"/COPYING*; do
		[ ! -f "$file" ] || return 0
	done
	echo "licenses.sh: $1 has no licence in $2" >&2
	return 1
}

copy go "$(go env GOROOT)" "$(go env GOROOT)"
for system in linux darwin; do
	packages=$(GOOS=$system CGO_ENABLED=0 go list -buildvcs=false -deps -f '{{if .Module}}{{.Module.Path}}|{{.Module.Dir}}|{{.Dir}}{{end}}' "$package")
	printf '%s\n' "$packages" | while IFS='|' read -r name root folder; do
		copy "$name" "$root" "$folder"
	done
done
