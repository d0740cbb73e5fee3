#!/bin/sh
# Runs the tests that need real servers. `make integration` calls it with the command `go test` and its flags.
#
# These tests wait for about half of their time. So two processes run side by side, each with its own servers and every second test.
set -eu
cd "$(dirname "$0")"

# Tests change roles and settings of their servers, so two processes cannot share servers that exist.
if [ -n "${WALFERRY_TEST_POSTGRES-}${WALFERRY_TEST_KAFKA-}" ]; then
	"$@" ./integration
else
	tests=$("$@" -list '^Test' ./integration) || { echo "$tests"; exit 1; }
	for half in 0 1; do
		echo "$tests" | awk -v half=$half '/^Test/ && NR % 2 == half {print "^" $0 "$"}' | paste -sd '|' -
	done | xargs -P 2 -n 1 "$@" ./integration -run
fi
cd services
"$@" ./...
