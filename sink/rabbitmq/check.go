package rabbitmq

import (
	"context"
	"fmt"
	"regexp"
	"slices"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/wait"
)

// check is one call of Broker.Check.
type check struct {
	*connection
	finding.Broker
	maxRecord config.Size
}

// otherNodes logs in to the other hosts of the URL.
func (k *check) otherNodes(ctx context.Context, cfg config.RabbitMQ) {
	login, err := cfg.Load()
	if err != nil {
		k.Fail("connection", "walferry reads the URL again at every connect", err)
		return
	}
	results := wait.Each(login.Nodes(), func(node config.RabbitLogin) (found finding.List) {
		if node.Addr == k.login.Addr {
			return nil
		}
		c, err := connectNode(ctx, node, nodeLimit)
		if err != nil {
			found.Add(finding.Warning, "connection", err.Error(), "walferry cannot change to this node if another fails", "start it, or correct sink.rabbitmq.url")
			return found
		}
		defer c.close()
		found.OK("connection", "RabbitMQ %v at %s", c.Properties["version"], node.Addr)
		return found
	})
	k.Take(slices.Concat(results...))
}

// queues says what AMQP does not show.
func (k *check) queues(cfg config.RabbitMQ, topics []string) {
	effect := "an event that no queue takes waits, and holds up those after it"
	if cfg.OnUnroutable == config.DeadLetter {
		effect = "an event that no queue takes becomes a dead letter"
	}
	k.Add(finding.Note, "bindings", "unknown: AMQP does not show them; the routing keys are "+strings.Join(topics, ", "),
		effect+"; a queue that is bound later does not get earlier events",
		quote.Command("rabbitmqctl list_bindings -p %s", k.login.VHost))
	k.Add(finding.Note, "queues", "unknown: AMQP does not show their settings",
		"a queue loses confirmed events if it is not durable, is exclusive or auto-delete, has a TTL or an expiry, has a length limit without "+
			"overflow reject-publish, or has a delivery limit without a dead-letter exchange; only a quorum queue survives the loss of its node",
		quote.Command("rabbitmqctl list_queues -p %s name type durable auto_delete arguments effective_policy_definition", k.login.VHost))
}

// difference finds the first setting in which a declaration differs from the exchange. The type of a plugin is quoted twice.
// The server cuts a long text, and the value is empty then.
var difference = regexp.MustCompile(`inequivalent arg '([^']*)'(?:.* but current is (?:the value )?'+([^']+)')?`)

// exchange checks the settings of an exchange, and reports whether it may exist.
func (k *check) exchange(ctx context.Context, t target) bool {
	const name = "exchange"
	if t.exchange == "" {
		return true
	}
	if t.open() {
		k.Add(finding.Note, name, "unknown: the names "+t.exchange+" depend on the events", "an event whose exchange is missing or forbidden cannot be published")
		return false
	}
	err := k.find(ctx, t.exchange)
	if err == nil { // declaring what exists changes nothing
		err = k.declare(ctx, t.exchange, amqp.ExchangeTopic, nil)
	}
	differs := difference.FindStringSubmatch(fmt.Sprint(reason(err)))
	kind := amqp.ExchangeTopic
	if differs != nil && differs[1] == "type" && differs[2] != "" {
		kind = differs[2]
		err = k.declare(ctx, t.exchange, kind, nil)
		differs = difference.FindStringSubmatch(fmt.Sprint(reason(err)))
	}
	if kind == "x-delayed-message" {
		k.Add(finding.Note, name, t.exchange+" is an x-delayed-message exchange", "an event with the header x-delay is poison, because no queue confirms it")
	}
	switch {
	case err == nil:
		k.OK(name, "%s is a durable %s exchange", t.exchange, kind)
	case code(err) == amqp.NotFound:
		k.Lacks(name, t.exchange+" does not exist", "walferry halts at its first event")
		return false
	case code(err) == amqp.AccessRefused:
		k.Add(finding.Note, name, "unknown whether "+t.exchange+" is durable: the user may not configure it", "an exchange that is not durable loses its bindings at a restart")
	case code(err) == amqp.PreconditionFailed && (differs == nil || differs[1] == "type"):
		k.Add(finding.Note, name, "unknown which type and settings "+t.exchange+" has: RabbitMQ's answer does not show them",
			"an exchange that is not durable loses its bindings at a restart", quote.Command("rabbitmqctl list_exchanges -p %s name type durable", k.login.VHost))
	case differs == nil:
		k.Fail(name, "walferry publishes the events there", k.explain(err))
		return false
	case differs[1] == "durable", differs[1] == "auto_delete":
		k.Add(finding.Warning, name, t.exchange+" is not durable, or is auto-delete",
			"it can vanish with its bindings; if only some queues are bound again, the others miss events", "delete it, run `walferry init`, and bind the queues again")
	case differs[1] == "alternate-exchange" && differs[2] != "":
		k.Add(finding.Note, name, t.exchange+" has the alternate exchange "+differs[2], "an event without a binding counts as delivered if a queue of that exchange takes it")
	default:
		k.Add(finding.Note, name, t.exchange+" is durable, and has the setting "+differs[1], "")
	}
	return true
}

// publishing probes an exchange with a message of the largest size. It reports whether further exchanges can be checked.
func (k *check) publishing(ctx context.Context, t target) bool {
	const name = "publishing"
	c, err := connectNode(ctx, k.login, callLimit)
	if err != nil {
		k.Fail(name, "walferry publishes the events there", err)
		return false
	}
	key := strings.ReplaceAll(t.topics[0], "*", "x")
	alarm, err := c.probe(ctx, address{t.exchange, key}, int(k.maxRecord))
	switch blame := k.blame(t.exchange, err); {
	case alarm != "":
		k.Add(finding.Failure, name, alarm, "events wait in the WAL until the alarm is over", "let consumers empty their queues, or give the node more memory or disk")
		return false
	case err == nil:
		k.OK(name, "the user may publish %v to exchange %q, unless a topic permission forbids the routing key", k.maxRecord, t.exchange)
	case code(err) == amqp.PreconditionFailed && !strings.Contains(err.Error(), "message size"):
		k.Add(finding.Note, name, fmt.Sprintf("unknown whether the user may publish to exchange %q: %v", t.exchange, reason(err)), "")
	case blame == nil:
		k.Fail(name, "walferry publishes the events there", k.explain(err))
		return false
	default:
		k.Fail(name, "walferry halts at an event that RabbitMQ refuses", blame)
		if code(err) == amqp.PreconditionFailed || key != t.topics[0] && strings.Contains(err.Error(), "access to topic") { // other events may pass
			k.Regrade(finding.Warning)
		}
	}
	return true
}
