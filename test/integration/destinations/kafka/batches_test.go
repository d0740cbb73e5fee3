package kafka

import (
	"fmt"
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kadm"

	"github.com/walferry/walferry/internal/testkit/world"
)

func (n tenant) limitTopic() {
	_, err := n.admin.CreateTopic(n.T.Context(), 1, 1, map[string]*string{"max.message.bytes": new("65536")}, n.topic)
	n.Check(err)
}

// insert writes the events from to to. Each payload has its number, and then the value of an SQL expression.
func (n tenant) insert(from, to int, text string) {
	n.Exec(fmt.Sprintf(`INSERT INTO outbox (aggregatetype, aggregateid, type, payload)
		SELECT 'order', 'k', 't', to_jsonb(n || ' ' || %s) FROM generate_series(%d, %d) n`, text, from, to))
}

func incompressible(bytes int) string {
	return fmt.Sprintf("(SELECT string_agg(md5(n || '-' || i), '') FROM generate_series(1, %d) i)", bytes/32)
}

func (n tenant) expectInOrder(events int) {
	n.T.Helper()
	values := n.values()
	if len(values) != events {
		n.T.Fatalf("got %d events, want %d", len(values), events)
	}
	for i, value := range values {
		if !strings.HasPrefix(value, fmt.Sprintf(`"%d `, i+1)) {
			n.T.Fatalf("event %d is %.10s", i+1, value)
		}
	}
}

func TestABacklogFitsALowLimit(t *testing.T) {
	eachDelivery(t, func(_ *testing.T, n tenant) {
		n.configure("compression: lz4")
		n.limitTopic()
		n.insert(1, 2500, incompressible(1000))
		n.insert(2501, 2502, "repeat('fits only compressed', 20000)")
		n.insert(2503, 5000, incompressible(1000))
		n.runToEnd().Exit(0)
		n.expectInOrder(5000)
	})
}

func TestALimitThatIsLoweredMakesNoPoison(t *testing.T) {
	eachDelivery(t, func(t *testing.T, n tenant) {
		n.limitTopic()
		bridge := n.Run()
		n.insert(1, 1, incompressible(1000))
		n.CaughtUp()
		_, err := n.admin.AlterTopicConfigs(t.Context(), []kadm.AlterConfig{{Name: "max.message.bytes", Value: new("5000")}}, n.topic)
		n.Check(err)
		n.AwaitDo(1, "doctor", "5000")
		n.insert(2, 300, incompressible(1000))
		bridge.AwaitOutput("may have been lowered")
		n.CaughtUp()
		if strings.Contains(bridge.Output(), "dlq") {
			t.Errorf("an event was taken for poison:\n%s", bridge.Output())
		}
		n.expectInOrder(300)
	})
}

func TestAReplayFitsALowLimit(t *testing.T) {
	eachDelivery(t, func(t *testing.T, n tenant) {
		n.insert(1, 2000, incompressible(1000))
		n.runToEnd().Exit(0)
		n.topic = "replay." + n.topic
		n.limitTopic()
		n.Do(0, "replay --from-table")
		if got := len(n.values()); got != 2000 {
			t.Errorf("got %d events, want 2000", got)
		}
	})
}

func TestOnlyTheEventAboveTheLimitIsPoison(t *testing.T) {
	eachDelivery(t, func(t *testing.T, n tenant) {
		n.limitTopic()
		n.insert(1, 200, incompressible(1000))
		n.insert(201, 201, incompressible(200_000))
		n.insert(202, 400, incompressible(1000))
		n.Run().AwaitOutput("MESSAGE_TOO_LARGE")
		n.AwaitDo(0, "dlq show", n.Query("SELECT id::text FROM outbox WHERE length(payload::text) > 100000"))
		for _, value := range n.values() {
			if strings.HasPrefix(value, `"202 `) {
				t.Error("the next event has overtaken it")
			}
		}
	})
}

const highMaxRecord = "max_record: 5MiB, max_buffered: 20MiB"

func TestAHighMaxRecordHaltsNoSmallEvent(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		configs  map[string]*string
		isHidden bool
		large    string // an event that the topic takes
	}{
		"hidden default": {nil, true, incompressible(1_000_000)},
		"hidden high":    {map[string]*string{"max.message.bytes": new("6000000")}, true, incompressible(3_000_000)},
		"small segments": {map[string]*string{"max.message.bytes": new("6000000"), "segment.bytes": new("1048576")}, false, incompressible(1_000_000)},
	} {
		t.Run(name, func(t *testing.T) {
			eachDelivery(t, func(t *testing.T, n tenant) {
				n.configure(highMaxRecord + ", linger: 1s")
				_, err := n.admin.CreateTopic(t.Context(), 1, 1, c.configs, n.topic)
				n.Check(err)
				if c.isHidden {
					all := kadm.NewACLs().Topics(n.topic).ResourcePatternType(kadm.ACLPatternLiteral).Operations(kadm.OpAll).Allow("User:ANONYMOUS").AllowHosts()
					_, err := n.admin.CreateACLs(t.Context(), all)
					n.Check(err)
					n.allowOnly(kadm.NewACLs().Topics(n.topic), kadm.OpWrite)
				}

				n.insert(1, 10_000, "repeat('x', 1000)")
				n.insert(10_001, 10_001, c.large)
				n.insert(10_002, 20_000, "repeat('x', 1000)")
				n.runToEnd().Exit(0)
				n.expectInOrder(20_000)
			})
		})
	}
}

func TestAnEventAboveTheSegmentsIsPoison(t *testing.T) {
	eachDelivery(t, func(t *testing.T, n tenant) {
		n.configure(highMaxRecord)
		_, err := n.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": new("6000000"), "segment.bytes": new("1048576")}, n.topic)
		n.Check(err)

		n.insert(1, 1, incompressible(2_000_000))
		n.Run().AwaitState("failed", "RECORD_LIST_TOO_LARGE", "raise segment.bytes")
	})
}

func TestWithDeadLettersTheBrokersJudgeAnEventAboveTheSegments(t *testing.T) {
	eachDelivery(t, func(t *testing.T, n tenant) {
		n.configure(highMaxRecord + ", compression: lz4")
		world.ReplaceInFile(t, n.Path, "table: outbox,", "table: outbox, on_poison: dead_letter,")
		_, err := n.admin.CreateTopic(t.Context(), 1, 1, map[string]*string{"max.message.bytes": new("6000000"), "segment.bytes": new("1048576")}, n.topic)
		n.Check(err)

		n.insert(1, 3000, incompressible(1000))
		n.insert(3001, 3001, "repeat('fits only compressed', 100000)")
		n.insert(0, 0, incompressible(2_000_000))
		n.insert(3002, 3010, incompressible(1000))
		n.Run()
		n.CaughtUp()
		n.expectInOrder(3010)
		n.Do(0, "dlq list", ": 1\n")
	})
}
