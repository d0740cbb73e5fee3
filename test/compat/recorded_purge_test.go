package compat

import (
	"strconv"
	"testing"
)

const (
	letterStream = "walferry_dead_letters"
	// purgedSubject has the number of messages that purges have deleted from letterStream.
	purgedSubject = "__walferry." + letterStream + ".v1.purged"
)

// purgeRecording is the stream of dead letters after a purge by a release.
type purgeRecording struct {
	Messages []message
	Deleted  int // the messages that the stream has had beside these
}

// recordPurge lets a release discard two dead letters, and purge only the first.
func recordPurge(t *testing.T, old *version) purgeRecording {
	d := newDeployment(t, "wal-jetstream")
	d.ok(old, "init")
	d.insert("b1!", "c1!")
	d.publish(old, "z1")

	discardOldest := func() {
		d.ok(old, "dlq", "discard", letterName.FindString(d.ok(old, "dlq", "list", "--json")))
	}
	bridge := d.run(old, "streaming")
	discardOldest()
	d.ok(old, "dlq", "purge")
	discardOldest()
	bridge.stop().exits(0)

	state := must(d.js.Stream(t.Context(), letterStream))(t).CachedInfo().State
	return purgeRecording{Messages: d.messages(letterStream), Deleted: int(state.LastSeq - state.Msgs)}
}

// restorePurge fills the empty stream of dead letters, which then lacks as many messages as the
// recorded one.
func (d deployment) restorePurge(r purgeRecording) {
	d.restoreStream(letterStream, r.Messages)

	stream := must(d.js.Stream(d.Context(), letterStream))(d.T)
	for range r.Deleted {
		stored := must(d.js.Publish(d.Context(), "__walferry."+letterStream+".deleted", nil))(d.T)
		check(d.T, stream.DeleteMsg(d.Context(), stored.Sequence))
	}
}

// purged returns the number of purged messages.
func (d deployment) purged() int {
	d.Helper()
	stream := must(d.js.Stream(d.Context(), letterStream))(d.T)
	last := must(stream.GetLastMsgForSubject(d.Context(), purgedSubject))(d.T)
	return must(strconv.Atoi(string(last.Data)))(d.T)
}

// prune runs a bridge beside the command, which waits for it if Postgres has written any WAL of its own.
func (d deployment) prune() string {
	d.Helper()
	bridge := d.run(today, "streaming")
	said := d.ok(today, "prune", "--keep", "7d")
	bridge.stop().exits(0)
	return said
}

// A missing message that the recorded number does not explain counts as an expired dead letter,
// which stops all pruning.
func TestRecordedPurgeIsNoExpiry(t *testing.T) {
	eachOf(t, since(eleventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "purge", func() purgeRecording { return recordPurge(t, old) })

		d := newDeployment(t, "wal-jetstream")
		d.ok(today, "init")
		d.publish(today, "a1")
		d.restorePurge(r)
		recordedCount := d.purged()
		if recordedCount == 0 {
			t.Fatal("the recording has no purged message")
		}
		contains(t, d.prune(), "deleted 1 row")

		d.publish(today, "a2")
		d.ok(today, "dlq", "purge")
		if count := d.purged(); count != recordedCount+1 {
			t.Errorf("got %d purged messages, want %d", count, recordedCount+1)
		}
		contains(t, d.prune(), "deleted 1 row")
	})
}
