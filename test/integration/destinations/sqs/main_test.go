// Package sqs tests what is special to sink.sqs and sink.sns, on ElasticMQ behind a proxy that adds the errors and limits of AWS. The login is
// invented, and all addresses are on loopback. The build tags moto, python and interop add the tests with moto, the guide's consumer and AWS's CLI.
package sqs

import (
	"fmt"
	"net/http"
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/brokers"
	"github.com/walferry/walferry/internal/testkit/queues"
	"github.com/walferry/walferry/internal/testkit/site"
)

func TestMain(m *testing.M) { os.Exit(site.Main(m)) }

var letters = site.Keys{Table: "on_poison: dead_letter"}

// shop is a deployment with one queue.
type shop struct {
	*site.Deployment
	*brokers.Queue
}

// kind is a kind of destination.
type kind struct{ sink, ending string }

var (
	fifoQueue     = kind{"sqs", ".fifo"}
	standardQueue = kind{"sqs", ""}
	fifoTopic     = kind{"sns", ".fifo"}
	standardTopic = kind{"sns", ""}
)

func newShop(t *testing.T, source site.Source) shop { return fifoQueue.newShop(t, source) }

func (k kind) newShop(t *testing.T, source site.Source) shop {
	t.Parallel()
	s := site.New(t)
	q := brokers.QueueOf(s, s.Name+k.ending)
	d := &site.Deployment{Site: s, Source: source, Broker: q}
	if k.sink == "sns" {
		d.Broker = brokers.ScriptedTopic(s, q)
	}
	return shop{d, q}
}

// withBoth runs a test with a FIFO queue, and with a FIFO topic.
func withBoth(t *testing.T, test func(s shop)) {
	t.Parallel()
	for _, k := range []kind{fifoQueue, fifoTopic} {
		t.Run(k.sink, func(t *testing.T) { test(k.newShop(t, site.WAL)) })
	}
}

// allowOnlySending answers as to a role that may do nothing else.
func (s shop) allowOnlySending() {
	codes := map[string]string{"GetQueueAttributes": "AccessDenied", "GetTopicAttributes": "AuthorizationError", "ListSubscriptionsByTopic": "AuthorizationError"}
	s.SetScript(func(r queues.Request) queues.Fault {
		return queues.Fault{Code: codes[r.Action], Status: http.StatusForbidden}
	})
}

// failAll gives each request this fault.
func (s shop) failAll(fault queues.Fault) {
	s.SetScript(func(queues.Request) queues.Fault { return fault })
}

// failEntries fails each entry whose body contains text.
func (s shop) failEntries(code, text string) {
	s.SetScript(func(r queues.Request) queues.Fault {
		fault := queues.Fault{Entries: map[string]string{}}
		for _, e := range r.Entries {
			if strings.Contains(e.Body, text) {
				fault.Entries[e.ID] = code
			}
		}
		return fault
	})
}

// awaitLetters waits until the open dead letters are these, such as "2 parked, 1 refused".
func (s shop) awaitLetters(want string) {
	s.T.Helper()
	s.AwaitQuery(want, `SELECT string_agg(n || ' ' || kind, ', ' ORDER BY kind)
		FROM (SELECT kind, count(*) AS n FROM walferry_state.dead_letters WHERE outcome = '' GROUP BY 1) AS kinds`)
}

func (s shop) awaitEvents(n int) []queues.Event {
	s.T.Helper()
	site.Await(s.T, "events", func() error {
		if got := len(s.Events()); got < n {
			return fmt.Errorf("got %d, want %d", got, n)
		}
		return nil
	})
	return s.Events()
}

// oddRows is how many rows of writeOddRows SQS can take.
const oddRows = 10

// writeOddRows sets up a table whose payloads and keys are bytes, and writes what SQS does not take as it is. The last row is too large in base64.
func (s shop) writeOddRows() {
	s.Exec(`CREATE TABLE outbox (id serial PRIMARY KEY, aggregatetype text DEFAULT 'order', aggregateid bytea, type text, payload bytea, meta json)`)
	s.SetUp(letters, site.Keys{Table: "columns: {headers: meta}, bytea_key: bytes, allow_null_key: true"})
	s.Exec(`INSERT INTO outbox (aggregateid, payload) VALUES
		('plain', '{"text": "ä <€> & 😀"}'), ('binary', '\x00ff'), ('empty', ''), ('tombstone', NULL), ('noncharacter', '\x22efbfbf22'),
		('müller & söhne+', E' \t\r\n'), (repeat('k', 5000)::bytea, 'null'), ('', '""'), (NULL, '\x1b');
		INSERT INTO outbox (aggregateid, payload, meta)
		SELECT '\xff00', 'headers', json_object_agg('AWS.h ' || n, 'ü&=' || n) FROM generate_series(1, 20) n;
		INSERT INTO outbox (aggregateid, payload) VALUES ('large', decode(repeat('00', 900000), 'hex'))`)
}

// checkOddRow fails unless a row has this key and payload.
func (s shop) checkOddRow(id string, key, payload []byte) {
	s.T.Helper()
	const isEqual = "SELECT (aggregateid, payload) IS NOT DISTINCT FROM ($2::bytea, $3::bytea) FROM outbox WHERE id::text = $1"
	if s.Query(isEqual, id, key, payload) != "true" {
		s.T.Errorf("row %s has arrived as %#.40v and %#.40v", id, key, payload)
	}
}
