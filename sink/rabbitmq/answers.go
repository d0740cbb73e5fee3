package rabbitmq

import (
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/sink"
)

const whyDelayed = "it has the header x-delay, and no queue has taken it: walferry does not support delays by an x-delayed-message exchange, " +
	"which may still deliver it once"

// answer tells the sink what has become of a flight.
func (l *link) answer(f *flight, acked bool) {
	m := f.m
	m.Data.suspect = false
	switch to := addressOf(m); {
	case acked && !f.returned:
		l.backoffs.release(backoffOf(m))
		l.sink.Ack(m, -1)
	case !acked && f.channel.IsClosed():
		l.unanswered(f)
	case !acked:
		m.Data.sharesBackoff = m.Data.sharesBackoff || l.backoffs.crowded(to)
		why := nacked(to.exchange, to.key)
		l.backoffs.apply(backoffOf(m), why, maxNackPause)
		l.sink.Again(m, recheck, why)
	case isDelayed(m): // the bridge repeats no event of this kind by itself
		l.sink.refuse(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Format, Reason: whyDelayed})
	case l.sink.refusesUnroutable(m):
		l.sink.refuse(m, &route.PoisonError{EventRef: m.Ref, Kind: route.Unroutable, Reason: unbound(to.exchange, to.key)})
	default:
		m.Data.sharesBackoff = false
		why := unbound(to.exchange, to.key)
		l.backoffs.apply(to, why, maxReturnPause)
		l.sink.Again(m, recheck, why)
	}
}

// unanswered handles a flight whose channel has closed.
func (l *link) unanswered(f *flight) {
	<-f.channel.ended
	switch m := f.m; {
	case !refusesMessage(f.channel.cause): // channel.watch has failed the sink
	case f.alone && f.confirm != nil:
		err := l.blame(m, f.channel)
		if class, _, _ := broker.Classify(err); class == sink.Poison {
			l.sink.refuse(m, &sink.PublishError{EventRef: m.Ref, Err: err})
		} else {
			l.sink.Fail(m, err)
		}
	default:
		m.Data.suspect = true
		l.sink.Again(m, 0, "")
	}
}

// blame returns the error of the message that has closed c. A missing or forbidden name is poison only if the row has chosen it, because a
// mistake in the configuration must not turn all events into dead letters.
func (l *link) blame(m *message, c *channel) error {
	err := c.conn.blame(m.Data.exchange, c.cause)
	class, hint, _ := broker.Classify(err)
	exchange, key := l.layout.chosenByRow(m)
	switch {
	case class != sink.Fatal:
	case l.layout.prefix != "" && code(c.cause) == amqp.NotFound:
		return broker.NewError(class, "a replay has exchanges of its own: create this one, and bind the queues that want the replay", err)
	case !exchange && !(key && strings.Contains(c.cause.Reason, "access to topic")):
		return broker.NewError(class, hint+"; on_poison does not apply, because the configuration has chosen that name", err)
	case l.sink.divertsRefused:
		return broker.NewError(sink.Poison, hint, err)
	}
	return err
}
