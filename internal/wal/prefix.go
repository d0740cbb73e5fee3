package wal

import (
	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
)

// formerPrefix decides what becomes of logical messages with
// config.FormerPrefix. An earlier version published those by default. So a
// bridge decodes them even without messages.prefix, and drops none unnoticed:
//
//   - If that version wrote the checkpoint, they are events.
//   - If the slot was adopted, the first one stops the bridge.
//   - Otherwise they are only logged and counted, because any role can write
//     one.
type formerPrefix struct {
	runner *Runner
	// isOff is true if no logical message is published.
	isOff bool
	// isUnknown is true if no checkpoint tells whether such messages are
	// events.
	isUnknown bool
}

// decide reads the stored checkpoint, which may be nil. It fails if the
// configuration then has nothing to publish.
func (p *formerPrefix) decide(stored []byte) error {
	db := &p.runner.outlet.DB
	c, _ := checkpoint.Parse(stored)
	isUnset := db.Database.Messages[0].Prefix == ""
	wasDefault := db.FormerMessages(c)
	if isUnset && wasDefault && !p.runner.outlet.Streamed {
		db.Log.Warn().Msg("logical messages with the prefix " + config.FormerPrefix + " are events because that was the default of an earlier version. " +
			"Any database role can write them. " +
			"Add `messages: {prefix: " + config.FormerPrefix + "}` to the database in the configuration to keep this, or `messages: {prefix: \"\"}` to end it")
	}
	p.isUnknown = db.Store != nil && (c == nil || c.UnknownMessages)
	p.isOff = isUnset && !wasDefault
	if p.isOff && len(p.runner.decode.Tables) == 0 {
		return hint.Errorf("add a table to outbox, or set messages.prefix", "the configuration of database %q names nothing to publish", db.Database.Name)
	}
	return nil
}

// skip passes a message with the former prefix while that is off. It fails if
// the message may be an event.
func (p *formerPrefix) skip(at event.Position) error {
	if err := p.runner.decode.Guard.Message([]byte(config.FormerPrefix), at); err != nil {
		return err
	}
	if !p.isUnknown {
		p.runner.ignore(config.FormerPrefix, prefixUnset)
		return nil
	}
	return hint.Errorf("add `messages: {prefix: "+config.FormerPrefix+"}` to the database in the configuration if services write events with pg_logical_emit_message, "+
		"else `messages: {prefix: \"\"}`. Nothing is lost until then",
		"messages.prefix is not set, so it is not known whether the logical message at %s is an event: earlier versions published those with its prefix, %s", at, config.FormerPrefix)
}

var (
	prefixUnset = monitor.IgnoreCause{
		Reason: "messages.prefix is not set",
		Hint:   "if they are events, set messages.prefix to their prefix, and write them again. If not, add it to ignore.prefixes",
	}
	prefixUnknown = monitor.IgnoreCause{
		Reason: "messages with this prefix look like events, but the option messages does not have it",
		Hint:   "if they are events, add their prefix to messages, and write them again. If not, or if another reader takes them, add it to ignore.prefixes",
	}
	notTransactional = monitor.IgnoreCause{
		Reason: "pg_logical_emit_message was told not to be transactional, and Postgres sends such a message even after a rollback",
		Hint:   "pass true as the first argument of pg_logical_emit_message",
	}
)
