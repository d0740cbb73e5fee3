package stream

import (
	"fmt"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/world"
)

// A row of 1,000,000 bytes is stored in pieces outside of the table, compressed or not; the
// default configuration and the brokers' defaults carry it.
func TestPayloadsOfAMillionBytes(t *testing.T) {
	world.Parallel(t)
	columns := []string{"text", "jsonb", "json", "text EXTERNAL", "jsonb EXTERNAL"}
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.Bare(t, admin, "", func(c *config.Config) {
			outbox := c.Databases[0].Outbox[0]
			c.Databases[0].Outbox = nil
			for i := range columns {
				outbox.Table = fmt.Sprintf("public.outbox_%d", i)
				c.Databases[0].Outbox = append(c.Databases[0].Outbox, outbox)
			}
		})
		for i, column := range columns {
			typ, storage, _ := strings.Cut(column, " ")
			w.Exec(fmt.Sprintf("CREATE TABLE outbox_%d (id int, aggregatetype text, aggregateid text, type text, payload %s)", i, typ))
			if storage == "EXTERNAL" {
				w.Exec(fmt.Sprintf("ALTER TABLE outbox_%d ALTER payload SET STORAGE EXTERNAL", i))
			}
		}
		w.Setup()
		var want []world.Content
		for i, column := range columns {
			payload := world.Noise(1_000_000, uint64(i))
			if strings.HasPrefix(column, "json") {
				payload = `"` + payload[2:] + `"`
			}
			insert := fmt.Sprintf("INSERT INTO outbox_%d VALUES (%d, 'order', 'k', 'T', $1)", i, i)
			want = world.Concat(want, w.Emit(insert+world.Returning, payload), w.Emit(insert+world.Returning, `"small"`))
			// From TOAST to TOAST, and compressible.
			want = world.Concat(want, w.Emit(fmt.Sprintf("INSERT INTO outbox_%d SELECT id, aggregatetype, 'copy', type, payload FROM outbox_%d", i, i)+world.Returning))
			want = world.Concat(want, w.Emit(insert+world.Returning, `"`+strings.Repeat("ä", 499_999)+`"`))
		}
		w.DrainAll()
		w.MustPublish("order", want)
	})
}

// The largest record that the default kafka.max_record allows is one that the brokers take
// at their defaults; with one byte more the bridge stops before it.
func TestTheLargestRecord(t *testing.T) {
	world.Parallel(t)
	w := world.Bare(t, world.Newest(t), "", func(c *config.Config) {
		c.Databases[0].Outbox[0].Headers = map[string]string{"type": "type"}
		c.Kafka.PositionHeader = ""
	})
	w.Exec("CREATE TABLE outbox (id text, aggregatetype text, aggregateid text, type text, payload text)")
	w.Setup()
	const id, key, typ = "an-id", "the key", "the type"
	size := int(w.Cfg.Kafka.MaxRecord) - len(id) - len(key) - len(typ)
	insert := func(size int) []world.Content {
		return w.Emit("INSERT INTO outbox VALUES ($1, 'order', $2, $3, $4)"+world.Returning, id, key, typ, world.Noise(size, 7))
	}
	want := insert(size)
	w.DrainAll()
	w.MustPublish("order", want)
	before := w.Postgres().InsertLSN()
	insert(size + 1)
	w.Run("").MustStopBefore(w, before, "1044481 bytes", "allows 1044480")
	w.MustPublish("order", want)
}

// All rows of a COPY are in few WAL records: their LSNs do not tell them apart.
func TestRowsOfOneCopy(t *testing.T) {
	world.Parallel(t)
	const rows = 10_000
	world.OnOldestAndNewestPostgres(t, func(t *testing.T, admin string) {
		w := world.New(t, admin, nil)
		var input strings.Builder
		for i := range rows {
			fmt.Fprintf(&input, "00000000-0000-0000-0000-%012d\torder\tkey %d\tT\t%d\n", i, i%7, i)
		}
		if _, err := w.Conn.PgConn().CopyFrom(t.Context(), strings.NewReader(input.String()), "COPY outbox (id, aggregatetype, aggregateid, type, payload) FROM STDIN"); err != nil {
			t.Fatal(err)
		}
		w.DrainAll()
		want := w.Emit("SELECT id::text, aggregateid, payload::text FROM outbox ORDER BY id")
		w.MustPublish("order", want)

		positions := positions(w, "order")
		first := positions[want[0].ID][0]
		transaction := first[:strings.LastIndexByte(first, '/')]
		if parts := strings.Split(first, "/"); len(parts) != 5 || parts[0] != w.Query("SELECT system_identifier::text FROM pg_control_system()") || parts[1] != "1" {
			t.Errorf("position %q, want <system identifier>/1/<commit LSN>/0", first)
		}
		for i, e := range want {
			if got, want := fmt.Sprint(positions[e.ID]), fmt.Sprintf("[%s/%d]", transaction, i); got != want {
				t.Fatalf("position of row %d is %s, want %s", i, got, want)
			}
		}
	})
}
