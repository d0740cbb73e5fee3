// Nats builds nats-server into the cache of the test servers, unless it is there. `make servers` runs it.
package main

import (
	"context"
	"log"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func main() {
	log.SetFlags(0)
	if _, err := servers.NATSBinary(context.Background(), log.Printf); err != nil { //nolint:forbidigo // the first context of a program
		log.Fatal(err)
	}
}
