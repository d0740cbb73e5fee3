#!/usr/bin/env bash
# Apicurio Registry 2.3.1, Confluent-compatible API: a missing subject is reported as a missing version.
#
# Expected: the API has the error codes 40401 (no such subject) and 40402 (no such version), so a request for a version of
# a subject that does not exist gives 40401.
# Happens: it gives 40402. Only the request for the list of versions gives 40401. Output: "version: 40402, list: 40401".
# Why it matters: a client that sets aside records with an unknown version sets aside all records if the subject is misspelt.
. "$(dirname "$0")/lib.sh"
download copy -DoutputDirectory="$dir" -Dartifact=io.apicurio:apicurio-registry-app:2.3.1.Final:tar.gz:all
cd "$dir"
tar xzf apicurio-*.tar.gz
python3 - apicurio-*-runner.jar <<'PYTHON' || exit 1
import atexit, json, socket, subprocess, sys, time, urllib.request

with socket.create_server(("127.0.0.1", 0)) as free:
    port = free.getsockname()[1]
command = ["java", "-XX:TieredStopAtLevel=1", "-Dquarkus.http.host=127.0.0.1", f"-Dquarkus.http.port={port}", "-jar", sys.argv[1]]
atexit.register(subprocess.Popen(command, stdout=subprocess.DEVNULL).kill)

def code(path):
    for _ in range(180):
        try:
            return urllib.request.urlopen(f"http://127.0.0.1:{port}/apis/ccompat/v6/subjects/none/{path}").status
        except urllib.error.HTTPError as answer:
            return json.load(answer)["error_code"]
        except OSError:
            time.sleep(1)

seen = f"version: {code('versions/1')}, list: {code('versions')}"
print(seen)
sys.exit(seen != "version: 40402, list: 40401")
PYTHON
