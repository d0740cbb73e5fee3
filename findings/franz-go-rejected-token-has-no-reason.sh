#!/usr/bin/env bash
# franz-go 1.22.2 with Kafka 4.3.1: an expired OAUTHBEARER token is not reported as a failed login. This script also needs Go.
#
# Expected: kerr.SaslAuthenticationFailed, as for a wrong password, with the broker's reason.
# Happens: the broker sends its reason as a challenge (RFC 7628), which the client discards. Output:
#   valid: <nil>; expired: unexpected data in oauth response; is SaslAuthenticationFailed: false
# Why it matters: code that gets a new token after a failed login does not recognise this error, and people look for a protocol bug.
. "$(dirname "$0")/lib.sh"
cat >"$dir/pom.xml" <<'XML'
<project>
  <modelVersion>4.0.0</modelVersion>
  <groupId>none</groupId>
  <artifactId>none</artifactId>
  <version>1</version>
  <packaging>pom</packaging>
  <dependencies>
    <dependency><groupId>org.apache.kafka</groupId><artifactId>kafka_2.13</artifactId><version>4.3.1</version></dependency>
  </dependencies>
</project>
XML
download copy-dependencies -f "$dir/pom.xml" -DincludeScope=runtime -DoutputDirectory="$dir/kafka"
cd "$dir"
read -r port controller < <(python3 -c 'import socket; print(*(s.getsockname()[1] for s in [socket.create_server(("127.0.0.1", 0)) for _ in "12"]))')
cat >server.properties <<END
process.roles=broker,controller
node.id=1
listeners=SASL_PLAINTEXT://127.0.0.1:$port,CONTROLLER://127.0.0.1:$controller
listener.security.protocol.map=SASL_PLAINTEXT:SASL_PLAINTEXT,CONTROLLER:PLAINTEXT
controller.listener.names=CONTROLLER
controller.quorum.voters=1@127.0.0.1:$controller
log.dirs=$dir/records
inter.broker.listener.name=SASL_PLAINTEXT
sasl.enabled.mechanisms=OAUTHBEARER
sasl.mechanism.inter.broker.protocol=OAUTHBEARER
listener.name.sasl_plaintext.oauthbearer.sasl.jaas.config=org.apache.kafka.common.security.oauthbearer.OAuthBearerLoginModule required unsecuredLoginStringClaim_sub="broker";
END
java=(java -Xmx256m -XX:TieredStopAtLevel=1 -cp 'kafka/*')
"${java[@]}" kafka.tools.StorageTool format -t MkU3OEVBNTcwNTJENDM2Qg -c server.properties >kafka.log 2>&1
"${java[@]}" kafka.Kafka server.properties >>kafka.log 2>&1 &
trap 'kill $!; wait; rm -rf "$dir"' EXIT

cat >main.go <<'GO'
package main

import (
	"context"
	"encoding/base64"
	"errors"
	"fmt"
	"os"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/sasl/oauth"
)

func login(lifetime time.Duration) error {
	encode := base64.RawURLEncoding.EncodeToString
	token := encode([]byte(`{"alg":"none"}`)) + "." + encode(fmt.Appendf(nil, `{"sub":"a","exp":%d}`, time.Now().Add(lifetime).Unix())) + "."
	client, _ := kgo.NewClient(kgo.SeedBrokers(os.Args[1]), kgo.SASL(oauth.Auth{Token: token}.AsMechanism()))
	defer client.Close()
	return client.Ping(context.Background())
}

func main() {
	for i := 0; i < 120 && login(time.Hour) != nil; i++ {
		time.Sleep(time.Second)
	}
	err := login(-time.Hour)
	fmt.Printf("valid: %v; expired: %v; is SaslAuthenticationFailed: %v", login(time.Hour), err, errors.Is(err, kerr.SaslAuthenticationFailed))
}
GO
go mod init finding
go get github.com/twmb/franz-go/pkg/kgo@v1.22.2
seen=$(go run . "127.0.0.1:$port")
echo "$seen"
[ "$seen" = "valid: <nil>; expired: unexpected data in oauth response; is SaslAuthenticationFailed: false" ] || exit 1
