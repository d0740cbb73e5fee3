package compat

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"
)

// A consumer that has crashed leaves a note in the metadata of its commit.
func TestServiceIsRolledBackAfterACrash(t *testing.T) {
	onlyRelease(t, latest, func(t *testing.T, old *version) {
		w := newWorld(t)
		w.ok(today, "init")
		w.insert("a1", "b1", "c1", "b2", "d1")
		w.catchUp(today).exits(0)
		brokers := must(kafkaAddr())(t)
		handled := must(today.runProgram(t, "crash", brokers, w.prefix, "b1"))(t)
		admin := kadm.NewClient(must(kafkaClient())(t))
		commit, _ := must(admin.FetchOffsets(t.Context(), w.prefix+"billing"))(t).Lookup(w.prefix+"events", 0)
		contains(t, commit.Metadata, "walferry1:")
		contains(t, commit.Metadata, ";walferry-running:")
		if commit.At > 1 {
			t.Fatalf("the commit is at %d, after the unfinished record", commit.At)
		}
		w.insert("a2")
		w.catchUp(today).exits(0)
		handled += must(old.runProgram(t, "crash", brokers, w.prefix))(t)
		for _, id := range []string{"a1", "b1", "c1", "b2", "d1", "a2"} {
			contains(t, handled, payload(id))
		}
	})
}
