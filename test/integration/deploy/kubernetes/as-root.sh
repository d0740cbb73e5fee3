#!/bin/sh
# Runs the test binary with the command in SUDO, if that is set. sudo would drop the variable that names walferry.
# shellcheck disable=SC2086 # SUDO may have arguments
exec ${SUDO-} env WALFERRY_TEST_BINARY="$WALFERRY_TEST_BINARY" "$@"
