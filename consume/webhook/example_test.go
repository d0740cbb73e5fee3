package webhook_test

import (
	"context"
	"log"
	"net/http"
	"os"
	"time"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/webhook"
)

func Example() {
	handle := func(_ context.Context, m event.Message) error {
		log.Println("received", m.Headers["id"])
		return nil
	}
	handler, err := webhook.New(webhook.Config{Secret: os.Getenv("WEBHOOK_SECRET")}, handle)
	if err != nil {
		log.Fatal(err)
	}
	http.Handle("/events", handler)
	server := http.Server{Addr: ":8443", ReadHeaderTimeout: 10 * time.Second}
	log.Fatal(server.ListenAndServeTLS("cert.pem", "key.pem"))
}
