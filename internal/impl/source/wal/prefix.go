package wal

import (
	"slices"

	"github.com/walferry/walferry/checkpoint"
	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/event"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/hint"
)

// An earlier version published logical messages with config.FormerPrefix by default. If messages.prefix is not configured, the bridge decodes them
// all the same, so that none is dropped in silence.

// checkSources decides what becomes of such messages. If that version wrote the checkpoint in value, they are events. If the slot was adopted, the first one
// stops the bridge. Otherwise they are logged and counted, because any role can write one. It fails if there is nothing to publish.
func (s *session) checkSources(value []byte) error {
	c, _ := checkpoint.Parse(value)
	unset, former := s.outlet.DB.Database.Messages[0].Prefix == "", s.outlet.DB.FormerMessages(c)
	if unset && former && !s.outlet.Streamed {
		s.outlet.DB.Log.Warn().Msg("logical messages with the prefix " + config.FormerPrefix + " are events because that was the default of an earlier version. Any database role can write them. " +
			"Add `messages: {prefix: " + config.FormerPrefix + "}` to the database in the configuration to keep this, or `messages: {prefix: \"\"}` to end it")
	}
	s.asksPrefix = s.outlet.DB.Store != nil && (c == nil || c.UnknownMessages)
	s.noPrefix = unset && !former
	if s.noPrefix && len(s.runner.decode.Tables) == 0 {
		return hint.Errorf("add a table to outbox, or set messages.prefix", "the configuration of database %q names nothing to publish", s.outlet.DB.Database.Name)
	}
	return nil
}

// unconfigured handles such a message that is no event.
func (s *session) unconfigured(at event.Position) error {
	if err := s.runner.decode.Guard.Message([]byte(config.FormerPrefix), at); err != nil {
		return err
	}
	if !s.asksPrefix {
		s.runner.ignore(config.FormerPrefix, prefixUnset)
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

// ignore reports a message that looks like an event and is not published, unless ignore.prefixes has its prefix.
func (r *Runner) ignore(prefix string, cause monitor.IgnoreCause) {
	if !slices.ContainsFunc(r.outlet.DB.Database.Ignore.Prefixes, func(pattern string) bool { return decode.Match(pattern, prefix) }) {
		r.outlet.Monitor.Ignored(prefix, cause)
	}
}
