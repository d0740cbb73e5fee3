package harness

import (
	"bytes"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"os/exec"
	"slices"
	"time"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/provider"
	"github.com/walferry/walferry/examples/shop/service"
)

const (
	// outageAttempts last for about three seconds. So a handler that counts the outage as a failure makes dead letters even in a short one.
	outageAttempts = 6

	topUpInterval = 100 * time.Millisecond
)

// interruptProvider stops the payment provider for at least the length of the outage. One more customer tops up all the time, so that the outage
// meets both charges and refunds, however soon the orders are finished.
func (r *run) interruptProvider(ctx context.Context) error {
	if r.outage == 0 {
		return nil
	}
	client := service.NewClient()
	defer client.CloseIdleConnections()
	user := message.User{ID: "user-outage", Address: "1 Main Street"}
	if err := r.post(ctx, client, "/users", user); err != nil {
		return err
	}
	if err := r.topUpFor(ctx, client, user.ID, "before", 2*r.cfg.CardTimeout()); err != nil {
		return err
	}
	r.say("the provider is away for %v", r.outage)
	if err := r.victims[service.Provider].Kill(); err != nil {
		return fmt.Errorf("kill the provider: %w", err)
	}
	if err := r.topUpFor(ctx, client, user.ID, "during", r.outage); err != nil {
		return err
	}
	// On a busy machine, timeout notices come back late, and do not count. So a short outage could end before it has cancelled a top-up.
	err := Retry(ctx, func() error {
		return r.pools[service.Order].QueryRow(ctx, `SELECT FROM top_ups WHERE id = 'topup-during-0' AND state = 'compensated'`).Scan()
	})
	if err != nil {
		return fmt.Errorf("wait until the outage has cancelled its first top-up: %w", err)
	}
	if err := r.victims[service.Provider].Start(ctx); err != nil {
		return fmt.Errorf("restart the provider: %w", err)
	}
	r.say("the provider is back")
	return r.topUpFor(ctx, client, user.ID, "after", 2*r.cfg.CardTimeout())
}

// topUpFor starts top-ups for some time, with each card in turn.
func (r *run) topUpFor(ctx context.Context, client *http.Client, user, phase string, duration time.Duration) error {
	cards := provider.Cards()
	began := time.Now()
	for n := 0; time.Since(began) < duration; n++ {
		topUp := message.TopUp{ID: fmt.Sprint("topup-", phase, "-", n), User: user, Card: cards[n%len(cards)], Cents: centsPerItem}
		if err := r.post(ctx, client, "/topups", topUp); err != nil {
			return err
		}
		service.Sleep(ctx, topUpInterval)
	}
	return nil
}

// replayDeadLetters does what an operator would do after the outage: it lists the dead letters, and replays those of each group.
func (r *run) replayDeadLetters(ctx context.Context) error {
	listed, err := r.dlq(ctx, "list", service.DeadLetters, "--json")
	if err != nil {
		return err
	}
	letters := 0
	groups := map[string]bool{}
	for decoder := json.NewDecoder(bytes.NewReader(listed)); decoder.More(); letters++ {
		var letter struct{ By string }
		if err := decoder.Decode(&letter); err != nil {
			return fmt.Errorf("read the list of dead letters: %w", err)
		}
		groups[letter.By] = true
	}
	for group := range groups {
		if _, err := r.dlq(ctx, "replay", service.DeadLetters, "--group", group); err != nil {
			return err
		}
	}
	r.say("%d dead letters are replayed", letters)
	return nil
}

// dlq runs a subcommand of `walferry dlq`, and returns its standard output.
func (r *run) dlq(ctx context.Context, args ...string) ([]byte, error) {
	cmd := exec.CommandContext(ctx, r.walferry, slices.Concat([]string{"dlq"}, args, []string{"--config", r.bridgeConfig()})...)
	var stderr bytes.Buffer
	cmd.Stderr = &stderr
	output, err := cmd.Output()
	if err != nil {
		return nil, fmt.Errorf("walferry dlq %s: %w\n%s", args[0], err, &stderr)
	}
	return output, nil
}
