package state

import (
	"iter"
	"strings"

	"github.com/walferry/walferry/internal/checkpoint"
)

// Key names a value beside a checkpoint. In a Store, it follows the key of that checkpoint, which the methods call base.
//
// A key ends with the version of its format, so that a later format leaves the value to the versions that can read it. The oldest keys have none.
type Key string

// The values of which a database has at most one. Each comment ends with what limits the size, because Kafka and JetStream take about
// 1 MB by default. The checkpoint itself has an entry for each published table, and one snapshot.
const (
	// StreakKey has the transactions that were streamed without a break, and is written with checkpoints. Each published table has the
	// ranges of the last settlement, and one for each gap since. It also has the deleted topics of that settlement.
	StreakKey Key = "/streak/1"
	// PartsKey has partitions and their files. It is not in the streak, from which an earlier version would remove it. It has an entry for
	// each table and partition that still exists.
	PartsKey Key = "/parts/1"
	// SettledKey has what the last command has found out about all rows: about 4,096 ranges at most, an entry for each table, and one for
	// each deleted topic of Ends and Topics.
	SettledKey Key = "/settled/1"
	// LeftOutKey has the rows that the last backfill has left out: the hashes of at most delivery.MaxNamed rows, or up to 256 ranges for
	// each partition, and the transactions that ran meanwhile.
	LeftOutKey Key = "/left-out/1"
	// IgnoredKey is what release 0.5.0 stores in place of IgnoreRules. The next session removes it.
	IgnoredKey Key = "/ignored/1"
	// SourcesKey has the tables, columns and prefixes of earlier configurations. Beyond the present ones and the last change, it has
	// 1,000 of each at most, and 256 KiB of columns.
	SourcesKey Key = "/sources/1"
	// ProgressCopyKey reveals a restore of a polled database, and stays after a switch to the WAL. It has fixed fields,
	// of which system_id and timeline are optional.
	ProgressCopyKey Key = "/poll/1"
	// PauseKey has a Pause, whose reason has at most 200 bytes. That of a replay also has its arguments.
	PauseKey Key = "/pause/1"
	// LettersKey changes when a command has made dead letters, so that the bridge reads the parked keys again. It has one position.
	LettersKey Key = "/letters/1"
	// RepairedKey has the LSN at which a command last published missing rows. It has the fixed fields of a Repaired.
	RepairedKey Key = "/repaired/1"
	// LostWALKey has the published WAL that promotions have discarded: the fixed fields of a LostWAL for each of the last ten.
	LostWALKey Key = "/lost-wal/1"
	// HaltKey has the note about the event before which the bridge has halted: one error, halt.MaxID bytes of the id, and no payload.
	HaltKey Key = "/poison"
	// StopKey has the note about another error that has ended the bridge: one error and its hint.
	StopKey Key = "/stop/1"
	// RetryKey asks the running bridge to retry dead letters. It has the positions that one command discards.
	RetryKey Key = "/retry"
	// RetriedKey has the answer to that, with counts and at most 20 reasons.
	RetriedKey Key = "/retried"
	// ReloadKey asks instances to reload their configuration. It has the ID of each.
	ReloadKey Key = "/reload/1"
	// DestinationKey says where the last leader has published. It has the hosts, a hash for each key of the configuration, and
	// fixed fields about the routing.
	DestinationKey Key = "/destination/1"

	// TotalsKey has the audit's totals of a slot, and is written with checkpoints. Periods are merged, so that a table has at most 128,
	// and audit.MaxTables tables have 4 each.
	TotalsKey Key = "/totals/1"
	// RecentTotalsKey has what is to be added to them. It begins anew when its writes have cost as many bytes as the totals.
	RecentTotalsKey Key = "/totals/1/recent"
	// CorrectionsKey has what audits and commands have added to the totals of any source. It has the limits of the totals, and keeps a
	// former table only while that has an alarm or a suspicion.
	CorrectionsKey Key = "/corrections/1"
	// AuditKey has the result of the latest audit, with at most 20 entries in each list.
	AuditKey Key = "/audit/1"
	// PassKey says how far the audit has compared each table, with a count for each period. It has the limits of the totals.
	PassKey Key = "/pass/1"
)

// IsCheckpoint reports whether a key in a Store is that of a checkpoint, which is NAME/SLOT.
func IsCheckpoint(key string) bool { return strings.Count(key, "/") == 1 }

// Of returns the key in a Store.
func (k Key) Of(base string) string { return base + string(k) }

// In returns the value, or nil.
func (k Key) In(values Values, base string) []byte { return values[k.Of(base)] }

// Family is the beginning of keys that end with a name.
type Family string

// The values of which a database has many. Each comment says what limits their size and number.
const (
	// Index has a few fixed fields of a checkpoint, by minute: see checkpoint.Index. There are about 1,100 for a week, and 144 for each
	// further day that retain.max_age needs.
	Index Family = "/t/"
	// Saved has copies of the checkpoint, by name: see checkpoint.SavedKey. A person adds each, by saving it or by accepting a gap, and
	// can delete it.
	Saved Family = "/saved/"
	// Decisions has notes like that of HaltKey, by the position of the event that is to become a dead letter. A person adds each, and a
	// session removes those that the bridge has passed.
	Decisions Family = "/dead/"
	// Ends says how far a topic or stream has acknowledged events: an offset for each partition, and its former identities. There is one
	// for each name that ever got events. It stays, because it reveals that the topic was deleted.
	Ends Family = checkpoint.EndKey
	// Topics has the name and ID of a topic and the routing of its writer, by their hash, so that no writer replaces the note of another.
	// Each topic that ever got events keeps one for the same reason. It has one more for each other routing that a command has used since
	// the leader's routing last changed. A repair or settle gives the same notes to a topic that has replaced it, and one to each topic of its rows.
	Topics Family = "/topic/1/"
	// IgnoreRules has an entry of ignore.topics with the configured topics and at most 500 replayed ones, by hash. A former entry stays
	// until its rows are gone, replayed or settled.
	IgnoreRules Family = "/ignored/2/"
	// Replays has the arguments and the progress of a replay, by its ID. It stays until that replay is complete, so there is one for each
	// replay that a person has abandoned.
	Replays Family = "/replay/"
	// SelectiveReplays is like Replays. It is apart, because an earlier version would resume them with all events.
	SelectiveReplays Family = "/selective-replay/1/"
	// Asides has copies of values that could not be read, and whose own key was needed, by hash. Only damage adds one, and it stays.
	Asides Family = "/unreadable/"
	// Instances has the status of a process, with texts of at most 2,000 bytes, by its ID. The running processes remove the records of
	// silent ones after ten minutes, and keep at most five of them.
	Instances Family = "/instance/1/"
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
