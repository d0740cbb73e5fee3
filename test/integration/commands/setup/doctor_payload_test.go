package setup

import (
	"context"
	"fmt"
	"net"
	"strings"
	"sync"
	"testing"

	"github.com/walferry/walferry/internal/commands/doctor"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/testkit/world"
)

// The SQL that doctor prints for a jsonb payload runs while writers write and the bridge has a backlog. Each event arrives once.
func TestDoctorChangesJSONBToJSON(t *testing.T) {
	world.Parallel(t)
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		w.Exec(`CREATE DOMAIN document AS jsonb; CREATE DOMAIN body AS document;
			ALTER TABLE outbox ALTER payload TYPE body, ALTER payload SET DEFAULT '{}'::jsonb, ALTER payload SET NOT NULL;
			CREATE INDEX searched ON outbox USING gin (payload)`)
		if note, sql := payloadNote(w); !strings.Contains(note, "searched") || sql != "" {
			t.Fatalf("with a GIN index: got %q, want its name and no SQL", note)
		}
		w.Exec("DROP INDEX searched")
		if w.Query("SHOW server_version_num") >= "150000" {
			w.Exec("CREATE PUBLICATION narrow FOR TABLE outbox (id, payload)")
			if note, sql := payloadNote(w); !strings.Contains(note, "that a publication names") || sql != "" {
				t.Fatalf("with a column list: got %q, want the reason and no SQL", note)
			}
			w.Exec("DROP PUBLICATION narrow")
		}
		note, sql := payloadNote(w)
		if !strings.Contains(note, "constraints of domain") || sql == "" {
			t.Fatalf("got %q, want a warning about the domain, and SQL", note)
		}

		var pause sync.RWMutex
		w.DialPostgres = func(ctx context.Context, network, address string) (net.Conn, error) {
			conn, err := (&net.Dialer{}).DialContext(ctx, network, address)
			return pausableConn{conn, &pause}, err
		}
		l := w.StartLoad(world.NewSeed(t))
		r := w.Run("")
		r.AwaitState(monitor.Streaming)
		l.More(20)
		func() {
			pause.Lock()
			defer pause.Unlock()
			l.More(50)
			w.Exec(sql)
			l.More(50)
		}()
		r.Drain() // the next session decodes old rows after the change, and compares the publication with its checkpoint
		r = w.Run("")
		if duplicates := l.Audit(); duplicates != 0 {
			t.Errorf("%d duplicates, want none", duplicates)
		}
		r.Drain()
		w.Commands().MustBeHealthy()
		if note, _ := payloadNote(w); note != "" {
			t.Errorf("after the change: got %q, want no note", note)
		}
	})
}

// payloadNote returns doctor's note about the payload's type, and the SQL in it. Both are empty if there is no note.
func payloadNote(w *world.World) (note, sql string) {
	for _, c := range doctor.Run(w.T.Context(), doctor.Options{Config: w.Cfg, Databases: w.Cfg.Databases}) {
		if c.Name != "payload type" || c.Status != doctor.Note {
			continue
		}
		note = fmt.Sprint(c)
		for _, step := range c.Cure {
			if step.In == doctor.Psql {
				sql = step.Text
			}
		}
	}
	return note, sql
}

// pausableConn delivers no bytes while pause is locked.
type pausableConn struct {
	net.Conn
	pause *sync.RWMutex
}

func (c pausableConn) Read(b []byte) (int, error) {
	n, err := c.Conn.Read(b)
	c.pause.RLock()
	defer c.pause.RUnlock()
	return n, err
}
