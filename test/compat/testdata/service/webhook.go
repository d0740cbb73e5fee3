package main

import (
	"context"
	"fmt"
	"net"
	"net/http"
	"os"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/webhook"
)

// receiveWebhooks has the arguments ADDRESS SECRET, and prints the events that it accepts.
func receiveWebhooks(_ context.Context, args []string) {
	handler := must(webhook.New(webhook.Config{Secret: args[1]}, func(_ context.Context, m event.Message) error {
		e, err := event.Read(m)
		fmt.Printf("%s %s %s %q\n", m.Topic, m.Key, e.Type, e.Data)
		return err
	}))
	listener := must(net.Listen("tcp", args[0]))
	fmt.Fprintln(os.Stderr, "the service is ready")
	check(http.Serve(listener, handler))
}
