package nats

import (
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

// discardOne makes a row a dead letter, and closes that. It returns the id.
func discardOne(s *site.Site) string {
	s.T.Helper()
	s.Exec("INSERT INTO outbox (aggregatetype, aggregateid, type, payload) VALUES ('a..b', 'k', 'placed', '0')")
	id := s.Query("SELECT id::text FROM outbox WHERE aggregatetype = 'a..b'")
	s.AwaitDo(0, "dlq list", "no NATS subject")
	s.AwaitDo(0, "dlq discard "+id)
	return id
}

func TestPruneLeavesDeadLettersThatItMayNotPurge(t *testing.T) {
	t.Parallel()
	w := own(t, servers.NATSOptions{Config: denying("$JS.API.STREAM.MSG.DELETE.>")})
	s := w.site(asWalferry, "on_poison: dead_letter", "")
	s.Do(0, "init")
	s.Run()
	discardOne(s)
	letters, err := w.js.Stream(t.Context(), w.name+"_letters")
	must(t, err)
	before := letters.CachedInfo().State.LastSeq
	said := s.Do(0, "prune --keep 1ms")
	after, err := letters.Info(t.Context())
	must(t, err)
	if strings.Contains(said, "dead letter") || after.State.LastSeq != before {
		t.Errorf("prune has written %d messages, and says: %s", after.State.LastSeq-before, said)
	}
}

func TestKeepPurgesTheDeadLettersOfMessages(t *testing.T) {
	t.Parallel()
	w, s := shared(t), site.New(t)
	s.Configure(strings.ReplaceAll(`
databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, keep: 1h, messages: {prefix: events, topic: '$STREAM.{aggregatetype}', on_poison: dead_letter}}]
state: {store: postgres}
sink: {nats: {url: '`+w.URL()+`', stream: {name: $STREAM}}}`, "$STREAM", w.name))
	s.Do(0, "init")
	bridge := s.Run()
	for _, id := range strings.Fields("old open young") {
		s.Exec(`SELECT pg_logical_emit_message(true, 'events', json_build_object('id', $1::text, 'aggregatetype', 'a..b', 'aggregateid', 'k', 'payload', 'secret ' || $1)::text)`, id)
	}
	s.AwaitDo(0, "dlq list", ": 3\n")
	s.AwaitDo(0, "dlq discard old young")
	bridge.Stop()
	s.Exec("UPDATE walferry_state.dead_letters SET added = added - interval '61 minutes' WHERE position('secret young' IN wal) = 0")
	s.Run().AwaitOutput("deleted the events of 1 closed dead letter")
	s.AwaitQuery("open young", `SELECT string_agg(substring(encode(wal, 'escape') FROM 'secret (\w+)'), ' ' ORDER BY number) FROM walferry_state.dead_letters`)
}

func TestPrunePurgesOnlyWhatItsRoleMay(t *testing.T) {
	t.Parallel()
	const allRights = "GRANT ALL ON ALL TABLES IN SCHEMA walferry_state TO $ROLE;"
	for name, c := range map[string]struct {
		rights string
		purges bool
	}{
		"all rights":     {allRights, true},
		"no checkpoints": {allRights + "REVOKE ALL ON walferry_state.checkpoints FROM $ROLE", false},
		"one column": {allRights + `REVOKE ALL ON walferry_state.dead_letters FROM $ROLE;
			GRANT SELECT (wal), UPDATE (wal) ON walferry_state.dead_letters TO $ROLE`, false},
		"a policy for reading": {allRights + `ALTER TABLE walferry_state.dead_letters ENABLE ROW LEVEL SECURITY;
			CREATE POLICY reads ON walferry_state.dead_letters FOR SELECT USING (true)`, false},
	} {
		t.Run(name, func(t *testing.T) {
			t.Parallel()
			w, s := shared(t), site.New(t)
			file := strings.ReplaceAll(`
databases: [{name: shop, dsn: '$DSN', slot: $NAME, publication: p, messages: {prefix: events, topic: '$STREAM.{aggregatetype}', on_poison: dead_letter}}]
state: {store: postgres}
sink: {nats: {url: '`+w.URL()+`', stream: {name: $STREAM}}}`, "$STREAM", w.name)
			s.Configure(file)
			s.Do(0, "init")
			bridge := s.Run()
			s.Exec(`SELECT pg_logical_emit_message(true, 'events', '{"id": "a", "aggregatetype": "a..b", "aggregateid": "k", "payload": "secret"}')`)
			s.AwaitDo(0, "dlq discard a")
			bridge.Stop()

			role := s.Name + "_pruner"
			s.Exec(strings.ReplaceAll("CREATE ROLE $ROLE LOGIN; GRANT USAGE ON SCHEMA walferry_state TO $ROLE;"+c.rights, "$ROLE", role))
			s.Configure(strings.Replace(file, "$DSN", strings.Replace(s.DSN, "//postgres@", "//"+role+"@", 1), 1))
			said := s.Do(0, "prune --keep 1ms")
			saysSo := strings.Contains(said, "deleted the events of")
			isPurged := s.Query("SELECT position('secret' IN wal) = 0 FROM walferry_state.dead_letters") == "true"
			if saysSo != c.purges || isPurged != c.purges {
				t.Errorf("the letter is purged: %t, want %t. prune says: %s", isPurged, c.purges, said)
			}
		})
	}
}
