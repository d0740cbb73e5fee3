package harness

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/walferry/walferry/examples/shop/message"
	"github.com/walferry/walferry/examples/shop/provider"
	"github.com/walferry/walferry/examples/shop/service"
)

// topUpsOf returns the top-ups of the nth customer. The first tries each card, so even a short run shows them all.
func topUpsOf(user string, n int) (topUps []message.TopUp) {
	cards := provider.Cards()
	if n > 0 {
		cards = []string{cards[n%len(cards)]}
	}
	for _, card := range cards {
		topUps = append(topUps, message.TopUp{ID: "topup-" + user + "-" + card, User: user, Card: card, Cents: centsPerItem})
	}
	return topUps
}

// topUpsEnded returns an error unless all top-ups have ended, and the provider has posted all answers.
func (r *run) topUpsEnded(ctx context.Context) error {
	running, err := r.count(ctx, `SELECT card, count(*) FROM top_ups WHERE finished_at IS NULL GROUP BY 1`, service.Order)
	if err != nil {
		return err
	}
	unsent, err := r.count(ctx, `SELECT id, count(*) FROM answers GROUP BY 1`, service.Provider)
	if len(running)+len(unsent) > 0 {
		return fmt.Errorf("these top-ups are running: %v; the provider has not posted these answers: %v", running, unsent)
	}
	return err
}

func (r *run) showTopUps(ctx context.Context) error {
	outcomes, err := r.count(ctx, `SELECT card || ': ' || state || coalesce(' (' || nullif(reason, '') || ')', ''), count(*) FROM top_ups GROUP BY 1`, service.Order)
	for _, outcome := range slices.Sorted(maps.Keys(outcomes)) {
		r.say("%d top-ups with the card %s", outcomes[outcome], outcome)
	}
	return err
}
