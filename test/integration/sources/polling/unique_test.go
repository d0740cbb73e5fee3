package polling

import (
	"strconv"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/testkit/site"
)

func TestDoctorNamesAUniqueIndexThatAMarkReleases(t *testing.T) {
	const index = "CREATE UNIQUE INDEX one ON outbox "
	released := map[string]map[string]bool{
		"snapshot": {index + "(aggregateid, xid)": false},
		"status": {
			index + "(aggregateid) WHERE status = 'pending'":                    true,
			index + "(aggregateid) INCLUDE (id) WHERE status <> 'sent'":         true,
			index + "((CASE WHEN status = 'pending' THEN aggregateid END))":     true,
			index + "(seq) WHERE status = 'pending'":                            false,
			index + "(aggregateid) WHERE type = 'status'":                       false,
			index + "(aggregateid) INCLUDE (status)":                            false,
			"CREATE INDEX one ON outbox (aggregateid) WHERE status = 'pending'": false,
		},
		"boolean": {
			index + "(aggregateid) WHERE sent_at IS NULL":       true,
			index + "(aggregateid, sent_at) NULLS NOT DISTINCT": true,
		},
		"timestamp": {index + "(aggregateid)": false},
		"delete": {
			index + "(aggregateid)":                            true,
			index + "(lower(aggregateid))":                     true,
			index + "(aggregateid, seq)":                       false,
			"ALTER TABLE outbox ADD n serial;" + index + "(n)": false,
		},
	}
	each(t, ways, func(t *testing.T, way way) {
		w := toFile(site.New(t)).setUp(way.keys)
		for create, want := range released[way.name] {
			w.Exec(create)
			if said := w.Do(0, "doctor"); strings.Contains(said, "unique index") != want {
				t.Errorf("%s: want a note: %t, got:\n%s", create, want, said)
			}
			w.Exec("DROP INDEX one")
		}
	})
}

func TestDoctorNamesTheUniqueIndexOfAPartitionAsText(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t))
	w.Exec(partitionedSQL + "CREATE UNIQUE INDEX \"it's\x1b[2J %s {a|b}\" ON p1 (aggregateid)")
	said := w.setUp("order_column: seq, progress: {by: delete}").Do(0, "doctor", `unique index "it's`, `[2J %s {a|b}"`)
	if strings.Contains(said, "\x1b[2J") {
		t.Errorf("got a control character in %q", said)
	}
}

// Each change follows the last event at once, when its row is usually not marked yet.
func TestAnUpsertOfAPendingRowIsPublished(t *testing.T) {
	t.Parallel()
	w := toFile(site.New(t)).setUp(byStatus.keys)
	w.Exec("CREATE UNIQUE INDEX ON outbox (aggregateid) WHERE status = 'pending'")
	w.run()
	var want []string
	for n := range 25 {
		w.Exec(strings.TrimSuffix(insert(n), ";") + " ON CONFLICT (aggregateid) WHERE status = 'pending' DO UPDATE SET id = excluded.id, payload = excluded.payload")
		want = append(want, strconv.Itoa(n))
		w.expect(strings.Join(want, " "))
	}
}
