// A service with the packages for sagas, subscriptions and webhooks. The first argument names one of its commands.
package main

import (
	"context"
	"log"
	"os"
	"os/signal"
	"syscall"
)

func main() {
	ctx, stop := signal.NotifyContext(context.Background(), syscall.SIGTERM)
	defer stop()
	commands := map[string]func(ctx context.Context, args []string){
		"schema":      printSchema,
		"start":       startSagas,
		"show":        showSagas,
		"schedule":    schedule,
		"barrier":     passBarrier,
		"coordinate":  coordinate,
		"participate": participate,
		"sell":        sell,
		"pick":        pick,
		"subscribe":   subscribeToEvents,
		"receive":     receiveWebhooks,
	}
	commands[os.Args[1]](ctx, os.Args[2:])
}

func must[T any](value T, err error) T {
	check(err)
	return value
}

func check(err error) {
	if err != nil {
		log.Fatal(err)
	}
}
