package services

import (
	"os/exec"
	"strings"
	"testing"
)

// A service links the client of its own broker and no other, whichever of the common packages it uses.
func TestOnlyOneClientIsLinked(t *testing.T) {
	t.Parallel()
	const common = "consume/event consume/subscribe consume/subscribe/subscribetest consume/telemetry/prommetrics consume/telemetry/oteltraces " +
		"inbox outbox outbox/outboxtest saga saga/sagametrics saga/sagatest"
	clients := map[string]string{"consume/kafka": "github.com/twmb/", "consume/natsjs": "github.com/nats-io/", "consume/rabbitmq": "github.com/rabbitmq/"}
	for constructor := range clients {
		args := []string{"list", "-deps"}
		for _, name := range strings.Fields(constructor + " " + common) {
			args = append(args, "github.com/walferry/walferry/"+name)
		}
		linked, err := exec.CommandContext(t.Context(), "go", args...).CombinedOutput()
		if err != nil {
			t.Fatalf("%v\n%s", err, linked)
		}
		for other, client := range clients {
			equal(t, constructor+" links "+client, strings.Contains(string(linked), client), other == constructor)
		}
	}
}
