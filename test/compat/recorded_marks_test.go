package compat

import (
	"slices"
	"testing"
	"time"
)

const (
	consumerLetters = "billing.dead"
	consumerReplays = "billing.replay"
)

// marksRecording is what `dlq replay` of a release has left in Kafka, without the offsets of the
// group billing.replay, which expire.
type marksRecording struct {
	Prefix  string
	Letters []timedRecord // a replayed letter, the mark, and an open letter
	Copies  []timedRecord // of the replayed letter
}

// timedRecord has the timestamp, which is a part of the name by which a copy refers to its letter.
type timedRecord struct {
	Record recorded
	Time   time.Time
}

func (w *world) timedRecords(topic string) (all []timedRecord) {
	w.Helper()
	for _, r := range w.records(topic) {
		all = append(all, timedRecord{Record: newRecorded(r), Time: r.Timestamp.UTC()})
	}
	return all
}

func (w *world) restoreTopic(topic string, records []timedRecord) {
	w.Helper()
	w.createTopic(topic, "delete")

	for _, timed := range records {
		r := timed.Record.record()
		r.Timestamp = timed.Time
		w.produce(topic, r)
	}
}

// replayLetters lets v replay the dead letters of the group billing.
func (w *world) replayLetters(v *version) {
	w.Helper()
	w.ok(v, "dlq", "replay", w.prefix+consumerLetters, "--group", w.prefix+"billing")
}

// replayed requires that the replay topic of the group billing has the events with these ids.
func (w *world) replayed(want ...string) {
	w.Helper()
	var got []string
	for _, r := range w.records(consumerReplays) {
		got = append(got, header(r, "id"))
	}

	if !slices.Equal(got, want) {
		w.Errorf("got the replayed letters %s, want %s", got, want)
	}
}

// recordMarks lets a release replay the dead letter a1. Then a3 becomes a dead letter.
func recordMarks(t *testing.T, old *version) marksRecording {
	w := newWorld(t)
	consumeUntil := func(id string) {
		must(old.runProgram(t, "consume", must(kafkaAddr())(t), w.prefix, id))(t)
	}
	w.ok(old, "init")
	w.createTopic(consumerLetters, "delete")

	w.insert("a1", "a2")
	w.catchUp(old).exits(0)
	consumeUntil("a2")
	w.replayLetters(old)
	consumeUntil("a1")

	w.insert("a3", "a4")
	w.catchUp(old).exits(0)
	consumeUntil("a4")

	return marksRecording{
		Prefix:  w.prefix,
		Letters: w.timedRecords(consumerLetters),
		Copies:  w.timedRecords(consumerReplays),
	}
}

// The group billing.replay has no offsets, so only the mark or the copy says that a1 was replayed.
func TestRecordedReplayOfAConsumersLettersIsNotRepeated(t *testing.T) {
	eachOf(t, since(eleventh), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "replay-marks", func() marksRecording { return recordMarks(t, old) })

		t.Run("the mark of a complete replay", func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			w.restoreTopic(consumerLetters, replaced(t, r, r.Prefix, w.prefix).Letters)

			listed := w.ok(today, "dlq", "list", w.prefix+consumerLetters, "--json")
			if got, want := texts(listed, ".id"), []string{"a3"}; !slices.Equal(got, want) {
				t.Errorf("got the dead letters %s, want %s", got, want)
			}

			w.replayLetters(today)
			w.replayed("a3")
		})

		t.Run("the copy of an interrupted replay", func(t *testing.T) {
			t.Parallel()
			w := newWorld(t)
			adopted := replaced(t, r, r.Prefix, w.prefix)
			isMark := func(timed timedRecord) bool {
				return header(timed.Record.record(), "consume-group") == ""
			}
			w.restoreTopic(consumerLetters, slices.DeleteFunc(adopted.Letters, isMark))
			w.restoreTopic(consumerReplays, adopted.Copies)

			w.replayLetters(today)
			w.replayed("a1", "a3")
		})
	})
}
