package config

import (
	"fmt"
	"slices"
)

// sharedEvents warns of two entries that publish the same events to the same topics of one destination.
func (d validator) sharedEvents(c *Config) {
	warnings := PublishedTwice(c)
	for i, db := range c.Databases {
		if warning := warnings[db.Name]; warning != "" {
			d.warnf(entryPath(i), "%s", warning)
		}
	}
}

// PublishedTwice returns a warning for each entry, by its name, whose events an earlier one publishes to the same place.
func PublishedTwice(c *Config) map[string]string {
	warnings := map[string]string{}
	byLocation := map[string][]Database{}
	for _, db := range c.Databases {
		at := location(db)
		if at == "" {
			continue
		}
		for _, earlier := range byLocation[at] {
			if source := commonSource(&db, &earlier); source != "" && sameAddress(For(c, db), For(c, earlier)) {
				warnings[db.Name] = fmt.Sprintf("publishes events of %s to the same destination and topics as database %s, so they arrive twice: "+
					"give it its own destination or topic, or divide the topics with ignore.topics", show(source), earlier.Name)
			}
		}
		byLocation[at] = append(byLocation[at], db)
	}
	return warnings
}

// sameAddress reports whether two results of [For] name the same place for their events.
func sameAddress(a, b *Config) bool {
	theirs := addressesOf(b)
	return MayShareBroker(a, b) && slices.ContainsFunc(addressesOf(a), func(address string) bool { return slices.Contains(theirs, address) })
}

// addressesOf returns the addresses of a destination. They may have secrets.
func addressesOf(c *Config) (all []string) {
	switch s := c.Sink; {
	case s.IsKafka():
		return c.Kafka.Brokers
	case s.Webhook != nil:
		for _, endpoint := range *s.Webhook {
			all = append(all, endpoint.URL.Reveal())
		}
	case s.SQS != nil:
		for _, queue := range *s.SQS {
			all = append(all, queue.URL)
		}
	case s.SNS != nil:
		for _, topic := range *s.SNS {
			all = append(all, topic.ARN)
		}
	case s.RabbitMQ.URL != "":
		all = append(all, s.RabbitMQ.URL.Reveal()+" "+s.RabbitMQ.Exchange)
	case s.NATS.URL != "":
		all = append(all, s.NATS.URL.Reveal())
	}
	return all
}

// commonSource returns a table or prefix whose events both entries may publish to the same topic, or "".
func commonSource(a, b *Database) string {
	for _, ours := range TopicNamings(a) {
		for _, theirs := range TopicNamings(b) {
			sameEvents := ours.Messages == theirs.Messages && overlap(ours.Name, theirs.Name)
			if !sameEvents || !ours.sameNames(theirs) {
				continue
			}
			bothPublish := func(topic string) bool { return ours.publishes(a, topic) && theirs.publishes(b, topic) }
			if slices.ContainsFunc(slices.Concat(ours.patterns(), theirs.patterns()), bothPublish) {
				return ours.Name
			}
		}
	}
	return ""
}
