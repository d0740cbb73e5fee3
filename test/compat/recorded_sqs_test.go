package compat

import (
	"crypto/sha256"
	"encoding/base64"
	"encoding/binary"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/testkit/queues"
)

// sqsMessage is a message as a consumer has received it.
type sqsMessage struct {
	Body            string
	Attributes      map[string]queues.Attribute
	Group           string
	DeduplicationID string
}

// oddRows has a row for each form of a body and of a message group.
const oddRows = `insert into outbox values
	('text', 'order', 'a', 'Placed', '{"id": "ä"}'),
	('binary', 'order', 'b/ü 1', 'Paid & sent', '\x00ff'),
	('empty', 'order', '', 'Placed', ''),
	('tombstone', 'order', null, 'Deleted', null)`

const oddRowCount = 4

// sendToSQS returns the messages that v sends for oddRows, by their event's id.
func sendToSQS(t *testing.T, v *version, source string, destination func(*world) *queues.Queue) map[string]sqsMessage {
	w := newWorldOnNewServer(t) // the id of a polled row depends on its transaction and its file
	queue := destination(w)
	w.outbox = "headers: {type: type}, allow_null_key: true"
	w.exec("alter table outbox alter payload type bytea using null, alter aggregateid drop not null")
	if source != "wal" {
		w.exec("alter table outbox add status text not null default 'pending', add unique (n)")
		w.source = pollingYAML
		w.outbox += ", progress: {by: " + source + "}"
	}
	w.ok(v, "init")
	w.skipTo(earlyTransaction)
	w.exec(oddRows)
	bridge := w.run(v, "streaming")
	var events []queues.Event
	bridge.await("the messages", func() bool {
		events = must(queue.Events(t.Context()))(t)
		return len(events) == oddRowCount
	})
	all := map[string]sqsMessage{}
	for _, e := range events {
		all[e.Headers["id"]] = sqsMessage{
			Body:            e.Message.Body,
			Attributes:      e.Message.MessageAttributes,
			Group:           e.Message.Attributes["MessageGroupId"],
			DeduplicationID: e.Message.Attributes["MessageDeduplicationId"],
		}
	}
	return all
}

// idInWAL returns the deduplication id that the releases give an event from the WAL. That depends on the server and the time of the commit, so
// no run can repeat a recorded one. Instead, the recorded ids and today's must both follow from this function.
func (m sqsMessage) idInWAL(t *testing.T) string {
	e := must(queues.Message{Body: m.Body, MessageAttributes: m.Attributes}.Event())(t)
	committed := must(time.Parse(time.RFC3339Nano, m.Attributes["walferry-time"].StringValue))(t)
	input := appendWithLengths(nil, "shop", e.Topic, e.Headers["id"], string(e.Key))
	input = binary.BigEndian.AppendUint64(input, uint64(committed.UnixMicro()))
	input = binary.BigEndian.AppendUint32(input, earlyTransaction)
	input = append(input, e.Headers["walferry-position"]...)
	sum := sha256.Sum256(input)
	return base64.RawURLEncoding.EncodeToString(sum[:18])
}

func appendWithLengths(b []byte, parts ...string) []byte {
	for _, part := range parts {
		b = binary.BigEndian.AppendUint32(b, uint32(len(part)))
		b = append(b, part...)
	}
	return b
}

// messageFacts returns all of the messages, except for what differs in each run.
func messageFacts(t *testing.T, messages map[string]sqsMessage, source string) facts {
	t.Helper()
	f := facts{}
	for id, m := range messages {
		if source != "wal" {
			f.add("%s has the deduplication id %s", id, m.DeduplicationID)
		} else if want := m.idInWAL(t); m.DeduplicationID != want {
			t.Errorf("%s: got the deduplication id %s, want %s", id, m.DeduplicationID, want)
		}
		f.add("%s has the body %s", id, m.Body)
		f.add("%s is in the group %s", id, strings.ReplaceAll(m.Group, m.DeduplicationID, "DEDUPLICATION_ID"))
		for name, attribute := range m.Attributes {
			value := encodedPosition.ReplaceAllString(attribute.StringValue, "POSITION")
			f.add("%s has the %s %s: %s", id, attribute.DataType, name, timeInJSON.ReplaceAllString(value, "TIME"))
		}
	}
	return f
}

func TestRecordedSQSMessagesFromTheWAL(t *testing.T) {
	sendsRecordedMessages(t, fifth, "sqs", "wal", (*world).toQueue)
}

func TestRecordedSQSMessagesOfPolledRows(t *testing.T) {
	sendsRecordedMessages(t, fifth, "sqs", "status", (*world).toQueue)
}

func TestRecordedMessagesOfAStandardQueue(t *testing.T) {
	sendsRecordedMessages(t, sixth, "sqs-standard", "status", (*world).toStandardQueue)
}

func TestRecordedSNSMessages(t *testing.T) {
	sendsRecordedMessages(t, sixth, "sns", "wal", (*world).toSNS)
}

// Consumers and queues have the messages of a release, so today sends the same for the same rows. It sends them once for all releases.
func sendsRecordedMessages(t *testing.T, oldest *version, subject, source string, destination func(*world) *queues.Queue) {
	var once sync.Once
	var sent facts
	eachOf(t, since(oldest), func(t *testing.T, old *version) {
		released := recordingOf(t, old, subject+"-"+source, func() map[string]sqsMessage { return sendToSQS(t, old, source, destination) })
		if len(released) != oddRowCount {
			t.Fatalf("the recording has %d messages, want %d", len(released), oddRowCount)
		}
		once.Do(func() { sent = messageFacts(t, sendToSQS(t, today, source, destination), source) })
		for _, missing := range messageFacts(t, released, source).missingIn(sent) {
			t.Errorf("broken since %s: %s", old.name, missing)
		}
	})
}
