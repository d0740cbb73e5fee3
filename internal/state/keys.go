package state

import (
	"iter"
	"strings"

	"github.com/walferry/walferry/checkpoint"
)

// Key names a value beside a checkpoint. In a Store, it follows the key of that checkpoint, which the methods call base.
//
// A key ends with the version of its format, so that a later format leaves the value to the versions that can read it. The oldest keys have none.
type Key string

// The values of which a database has at most one.
const (
	StreakKey       Key = "/streak/1"   // the transactions that were streamed without a break; written with checkpoints
	PartsKey        Key = "/parts/1"    // partitions and their files. It is not in the streak, from which an earlier version would remove it
	SettledKey      Key = "/settled/1"  // what a command has found out about all rows
	LeftOutKey      Key = "/left-out/1" // the rows that a backfill has left out
	IgnoredKey      Key = "/ignored/1"  // what release 360d06b3 stores in place of IgnoreRules
	SourcesKey      Key = "/sources/1"  // the tables, columns and prefixes of earlier configurations
	ProgressCopyKey Key = "/poll/1"     // reveals a restore of a polled database. It stays after a switch to the WAL
	PauseKey        Key = "/pause/1"    // a Pause
	LettersKey      Key = "/letters/1"  // changes when a command has made dead letters, so that the bridge reads the parked keys again
	HaltKey         Key = "/poison"     // the note about the event before which the bridge has halted
	StopKey         Key = "/stop/1"     // the note about another error that has ended the bridge
	RetryKey        Key = "/retry"      // asks the running bridge to retry dead letters
	RetriedKey      Key = "/retried"    // the answer to that
	ReloadKey       Key = "/reload/1"   // asks instances to reload their configuration

	DestinationKey Key = "/destination/1" // where the last leader has published, and with which settings

	TotalsKey       Key = "/totals/1"        // the audit's totals of a slot; written with checkpoints
	RecentTotalsKey Key = "/totals/1/recent" // what is to be added to them
	CorrectionsKey  Key = "/corrections/1"   // what audits and commands have added to the totals of any source
	AuditKey        Key = "/audit/1"         // the result of the latest audit
)

// IsCheckpoint reports whether a key in a Store is that of a checkpoint, which is NAME/SLOT.
func IsCheckpoint(key string) bool { return strings.Count(key, "/") == 1 }

// Of returns the key in a Store.
func (k Key) Of(base string) string { return base + string(k) }

// In returns the value, or nil.
func (k Key) In(values Values, base string) []byte { return values[k.Of(base)] }

// Family is the beginning of keys that end with a name.
type Family string

// The values of which a database has many. Package checkpoint also keeps saved checkpoints.
const (
	Index            Family = "/t/"                  // by minute: see checkpoint.Index
	Decisions        Family = "/dead/"               // by the position of the event that is to become a dead letter
	Ends             Family = checkpoint.EndKey      // by topic: how far it has acknowledged events
	Topics           Family = "/topic/1/"            // by the hash of a topic's identity, so that no writer replaces the note of another
	IgnoreRules      Family = "/ignored/2/"          // by hash: the entries that ignore.topics has, or has had
	Replays          Family = "/replay/"             // by the ID of a replay
	SelectiveReplays Family = "/selective-replay/1/" // apart from Replays, because an earlier version would resume them with all events
	Asides           Family = "/unreadable/"         // by hash: values that could not be read, and whose own key was needed
	Instances        Family = "/instance/1/"         // by the ID of a running process
)

// Key returns the key of a member.
func (f Family) Key(name string) Key { return Key(string(f) + name) }

// Name returns the name of a member by its key in a Store. ok is false for other keys.
func (f Family) Name(key, base string) (name string, ok bool) {
	return strings.CutPrefix(key, base+string(f))
}

// In returns the names and values of the members, in no order.
func (f Family) In(values Values, base string) iter.Seq2[string, []byte] {
	return func(yield func(string, []byte) bool) {
		for key, value := range values {
			if name, ok := f.Name(key, base); ok && !yield(name, value) {
				return
			}
		}
	}
}

// AsideKey returns the key that keeps a value which could not be read.
func AsideKey(value []byte) Key { return Asides.Key(Hash(value)[:16]) }

// OfInstances returns the values that are about running processes. They are no state of a database, and prove nothing about its owner.
func OfInstances(values Values, base string) Values {
	found, records, request := Values{}, Instances.Key("").Of(base), ReloadKey.Of(base)
	for key, value := range values {
		if key == request || strings.HasPrefix(key, records) {
			found[key] = value
		}
	}
	return found
}

// Empty reports whether values have no state of a database.
func Empty(values Values, base string) bool { return len(values) == len(OfInstances(values, base)) }
