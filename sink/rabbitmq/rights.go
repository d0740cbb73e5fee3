package rabbitmq

import (
	"context"
	"errors"
	"fmt"
	"strings"

	amqp "github.com/rabbitmq/amqp091-go"
)

// maxProbes limits the exchanges of a dry run that are checked, because each needs a connection.
const maxProbes = 20

// MayPublish implements broker.Authorizing.
func (b Broker) MayPublish(ctx context.Context, prefix string, topics []string) (unchecked string, err error) {
	unchecked = "RabbitMQ's topic permissions"
	for i, t := range b.targets(topics) {
		switch {
		case t.open():
			return "the permission to publish to the exchanges that the rows name", nil
		case i == maxProbes:
			return fmt.Sprintf("%s, and the exchanges after the first %d", unchecked, maxProbes), nil
		case t.exchange != "" && !strings.Contains(b.Config.Exchange, "{topic}"):
			t.exchange = prefix + t.exchange
		}
		c, err := connect(ctx, b.Config)
		if err != nil {
			return "", err
		}
		alarm, err := c.probe(ctx, address{t.exchange, t.topics[0]}, 0)
		switch {
		case alarm != "":
			return "", errors.New(alarm)
		case code(err) == amqp.NotFound && createsForReplay(prefix, b.Config.Exchange):
			unchecked += ", and the permission to create exchange " + t.exchange
		case code(err) == amqp.NotFound, code(err) == amqp.AccessRefused:
			return "", c.blame(t.exchange, err)
		case err != nil:
			return fmt.Sprintf("the permission to publish to RabbitMQ: %v", reason(err)), nil
		}
	}
	return unchecked, nil
}

// probeExpiration is no number. RabbitMQ refuses it after it has checked size, permission and exchange, and before it routes the message.
const probeExpiration = "probe of walferry"

// probe sends a message that RabbitMQ must refuse, so that no exchange gets it. It returns any other refusal, or the alarm that keeps the server
// from reading. It closes c, because the client ends a connection on which a closed channel still gets an answer.
func (c *connection) probe(ctx context.Context, to address, size int) (alarm string, err error) {
	defer c.close()
	blocked, alarms := c.NotifyBlocked(make(chan amqp.Blocking, 8)), make(chan string, 1)
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	go func() {
		for b := range blocked {
			if b.Active && len(alarms) == 0 {
				alarms <- alarmed(b.Reason)
				cancel()
			}
		}
	}()
	err = c.ask(ctx, func(channel *amqp.Channel) error {
		if err := channel.Tx(); err != nil { // for other servers that speak AMQP
			return err
		}
		probe := amqp.Publishing{Expiration: probeExpiration, Body: make([]byte, size)}
		if err := channel.PublishWithContext(ctx, to.exchange, to.key, false, false, probe); err != nil {
			return err
		}
		return channel.TxRollback()
	})
	switch {
	case len(alarms) > 0:
		return <-alarms, nil
	case err != nil && !strings.Contains(err.Error(), probeExpiration):
		return "", err
	}
	return "", nil
}
