#!/bin/sh
# Usage, by `make integration`: folder.sh PART FOLDER COMMAND...
# Runs the command, `go test` with its flags, in the folder. PART is slow for the tests in slow.txt, quick for the others, and empty for all.
set -eu

part=$1 folder=$2
shift 2
slow=$(awk -v folder="$folder" '$1 == folder {print $2}' "$(dirname "$0")/slow.txt" | paste -sd '|' -)
cd "$folder"
case $part:$slow in
quick:all | slow:) ;;
quick: | slow:all | :*) exec "$@" . ;;
quick:*) exec "$@" -skip "^($slow)\$" . ;;
slow:*) exec "$@" -run "^($slow)\$" . ;;
*)
	echo "folder.sh: PART is $part, want quick or slow" >&2
	exit 255 # ends xargs
	;;
esac
