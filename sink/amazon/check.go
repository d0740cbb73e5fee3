package amazon

import (
	"cmp"
	"context"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/sink/sender"
)

const (
	whyLoss      = "walferry counts such an event as delivered, and `keep` deletes its row"
	whyStandard  = "it keeps no order and drops no duplicates"
	checkTimeout = 15 * time.Second
)

// askAll calls ask for all targets in parallel, and returns the results in their order.
func askAll[T any](ctx context.Context, targets []*target, ask func(*target, context.Context) T) []T {
	ctx, cancel := context.WithTimeout(ctx, checkTimeout)
	defer cancel()
	results := make([]T, len(targets))
	var requests sync.WaitGroup
	for i, t := range targets {
		requests.Go(func() {
			defer t.close()
			results[i] = ask(t, ctx)
		})
	}
	requests.Wait()
	return results
}

// Reach implements broker.Reachable.
func (b Broker) Reach(ctx context.Context) error {
	return cmp.Or(askAll(ctx, b.targets(), (*target).reach)...)
}

func (t *target) reach(ctx context.Context) error {
	if _, failure := t.settings(ctx); !t.hasAnswered(failure) {
		return t.errorOf(failure)
	}
	return nil
}

// errorOf returns a failure of settings as an error.
func (t *target) errorOf(o *sender.Outcome) error {
	cure := cmp.Or(o.Cure, "try again")
	if t.service.causeOf(o.Status) == mayBeTooLarge { // the only parameter of this request is the address
		cure = checkAddress
	}
	return hint.Errorf(cure, "%s %s", t.name, o.What)
}

// Check implements broker.Checked. It sends no message.
func (b Broker) Check(ctx context.Context, cfg *config.Config, topics []string) finding.Broker {
	targets := b.targets()
	check := func(t *target, ctx context.Context) finding.List { return t.check(ctx, cfg) }
	k := finding.Broker{Name: b.service().name, List: slices.Concat(askAll(ctx, targets, check)...)}
	k.Answered = !slices.ContainsFunc(k.List, func(f finding.Finding) bool { return f.Err != nil })
	b.destination(targets).CheckTopics(&k, topics)
	if b.service().hasFilters {
		checkHeaders(&k.List, cfg)
	}
	return k
}

func (t *target) check(ctx context.Context, cfg *config.Config) (found finding.List) {
	noun := t.service.noun
	whyFailure := "its events wait in Postgres, and soon those of the other " + noun + "s too"
	c, err := t.connect(ctx)
	if err != nil {
		found.Fail("login", whyFailure, t.errorOf(new(noLogin(err))))
		return found
	}
	settings, failure := t.settings(ctx)
	if !t.hasAnswered(failure) {
		found.Fail(noun, whyFailure, t.errorOf(failure))
		return found
	}
	if !t.fifo {
		found.Add(finding.Note, "order", t.name+" is a standard "+noun, whyStandard, "if consumers need the order, use a FIFO "+noun)
	}
	if failure != nil { // the bridge needs another permission, which it may have
		found.Add(finding.Warning, noun, t.name+" "+failure.What, "its size limit is not known, nor are the settings that lose messages",
			t.service.allow(t.service.readAction))
		return found
	}
	saysFIFO := settings["FifoQueue"] == "true" || settings["FifoTopic"] == "true"
	if t.fifo && !saysFIFO {
		found.Add(finding.Failure, noun, t.name+" is no FIFO "+noun+", in spite of its name", whyStandard, "create it again as a FIFO "+noun)
		return found
	}
	found.OK(noun, "%s exists; only an event can check the permission to send", t.name)
	found.OK("message size", "%s takes messages of %d bytes; a larger event is poison", t.name, t.service.limitIn(settings))
	c.checkLosses(ctx, cfg, &found, settings)
	return found
}

// checkHeaders names the configured headers that no filter can see.
func checkHeaders(found *finding.List, cfg *config.Config) {
	hidden := map[string]bool{}
	for _, db := range cfg.Databases {
		if config.For(cfg, db).Sink.SNS == nil {
			continue
		}
		for _, source := range db.Sources() {
			plain := config.AttributeHeaders(source)
			for name := range source.Headers {
				if !slices.Contains(plain, name) {
					hidden[name] = true
				}
			}
		}
	}
	if len(hidden) > 0 {
		found.Add(finding.Note, "headers", "these headers are only in "+attributeHeaders+": "+strings.Join(slices.Sorted(maps.Keys(hidden)), ", "),
			"a subscription that filters by one of them gets no event", "if a filter needs one, give it a name that AWS allows; see docs/guides/sqs.md")
	}
}
