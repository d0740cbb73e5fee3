// Prepare completes the cache of a test server: it builds nats-server, or archives Kafka's classes. `make servers` runs it for both.
package main

import (
	"context"
	"log"
	"os"
	"strings"

	"github.com/walferry/walferry/internal/testkit/servers"
)

func main() {
	log.SetFlags(0)
	ctx := context.Background() //nolint:forbidigo // the first context of a program
	switch strings.Join(os.Args[1:], " ") {
	case "nats":
		if _, err := servers.NATSBinary(ctx, log.Printf); err != nil {
			log.Fatal(err)
		}
	case "kafka":
		if err := servers.ArchiveKafkaClasses(ctx); err != nil {
			log.Printf("Kafka will start more slowly, because its classes cannot be archived: %v", err)
		}
	default:
		log.Fatal("usage: prepare nats|kafka")
	}
}
