// Prepare completes the cache of the test servers: it builds nats-server, and archives Kafka's classes. `make servers` runs it.
package main

import (
	"context"
	"log"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func main() {
	log.SetFlags(0)
	ctx := context.Background() //nolint:forbidigo // the first context of a program
	if _, err := servers.NATSBinary(ctx, log.Printf); err != nil {
		log.Fatal(err)
	}
	if err := servers.ArchiveKafkaClasses(ctx); err != nil {
		log.Printf("Kafka will start more slowly, because its classes cannot be archived: %v", err)
	}
}
