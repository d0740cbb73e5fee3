#!/bin/sh
# Installs gunicorn, and the reference libraries of Standard Webhooks for Python and JavaScript, into <repo root>/.cache/neighbours/verifiers.
# Needs python3 with pip, and npm. Does nothing if they are there.
set -eu

dir=$(CDPATH='' cd -- "$(dirname -- "$0")/../.." && pwd)/.cache/neighbours/verifiers
[ ! -f "$dir/installed" ] || [ ! -d "$dir/python/gunicorn" ] || exit 0
rm -rf "$dir"
mkdir -p "$dir"
cd -P "$dir"
python3 -m pip install --quiet --target python standardwebhooks==1.1.0 gunicorn==23.0.0
npm install --silent --ignore-scripts --no-audit --prefix . standardwebhooks@1.1.1
touch installed
