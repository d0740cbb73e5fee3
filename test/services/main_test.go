// Package services tests the packages that services import, on real servers: what they write comes out of walferry.
// The servers are those of test/integration.
package services

import (
	"context"
	"flag"
	"fmt"
	"net/url"
	"os"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/rs/zerolog"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	entries "github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
	"github.com/walferry/walferry/internal/wiring"
)

// patience limits every wait, for machines under load.
const patience = 90 * time.Second

func TestMain(m *testing.M) {
	if process := processes[os.Getenv("CONSUME_AS")]; process != nil {
		if err := process(context.Background(), os.Getenv("CONSUME_TOPIC")); err != nil {
			fmt.Println(err)
			os.Exit(1)
		}
		return
	}
	// Parallel tests wait most of the time, so more of them can run than there are cores.
	if err := flag.Set("test.parallel", "6"); err != nil {
		panic(err)
	}
	os.Exit(site.Main(m))
}

// kafka starts a broker for the first test that needs one.
func kafka() (string, error) {
	seeds, err := site.SharedKafka()
	return strings.Join(seeds, ","), err
}

var oldest, newest = postgres("14"), postgres(servers.NewestPostgres)

func postgres(version string) func() (string, error) {
	return func() (string, error) {
		if dsns := servers.PostgresFromEnv(); len(dsns) > 0 {
			return dsns[0], nil
		}
		pg, err := site.SharedPostgres(version)
		if err != nil {
			return "", err
		}
		return pg.DSN("postgres"), nil
	}
}

// onPostgres runs a test in a new database of the oldest and of the newest version.
func onPostgres(t *testing.T, test func(t *testing.T, db *database)) {
	t.Helper()
	for name, server := range map[string]func() (string, error){"oldest": oldest, "newest": newest} {
		t.Run(name, func(t *testing.T) { test(t, newDatabase(t, server, "")) })
	}
}

// database is a database of its own. Its name is also the prefix of its topics, and the name of its slot.
type database struct {
	t         testing.TB
	name, dsn string
	conn      *pgx.Conn
}

// newDatabase creates a database with options such as ENCODING.
func newDatabase(t testing.TB, server func() (string, error), options string) *database {
	t.Helper()
	admin, err := server()
	if err != nil {
		t.Fatal(err)
	}
	db := &database{t: t, name: fmt.Sprintf("s%d", time.Now().UnixNano())}
	root := connect(t, admin)
	if _, err := root.Exec(t.Context(), "CREATE DATABASE "+db.name+" "+options); err != nil {
		t.Fatal(err)
	}
	db.dsn = changed(t, admin, func(u *url.URL) { u.Path = db.name })
	db.conn = connect(t, db.dsn)
	t.Cleanup(func() {
		eventually(t, "the slots are dropped", func() bool { // a walsender holds its slot for a moment after its client has gone
			_, err := root.Exec(context.Background(), "SELECT pg_drop_replication_slot(slot_name) FROM pg_replication_slots WHERE database = $1", db.name)
			if err != nil {
				t.Log(err)
			}
			return err == nil
		})
	})
	return db
}

// changed returns another connection string, a URL.
func changed(t testing.TB, dsn string, change func(*url.URL)) string {
	t.Helper()
	u, err := url.Parse(dsn)
	if err != nil {
		t.Fatal(err)
	}
	change(u)
	return u.String()
}

func connect(t testing.TB, dsn string) *pgx.Conn {
	t.Helper()
	conn, err := pgx.Connect(t.Context(), dsn)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { conn.Close(context.Background()) })
	return conn
}

func (db *database) exec(sql string, args ...any) {
	db.t.Helper()
	if _, err := db.conn.Exec(db.t.Context(), sql, args...); err != nil {
		db.t.Fatalf("%s: %v", sql, err)
	}
}

func (db *database) query(sql string, args ...any) (value string) {
	db.t.Helper()
	if err := db.conn.QueryRow(db.t.Context(), sql, args...).Scan(&value); err != nil {
		db.t.Fatalf("%s: %v", sql, err)
	}
	return value
}

// walferry is a configured walferry for the database.
type walferry struct {
	db    *database
	entry entries.DB
}

// init does what `walferry init` does. The outbox tables and the messages are in YAML, below databases; $ is the prefix of topics.
func (db *database) init(sources string, ofKafka ...string) *walferry {
	db.t.Helper()
	brokers, err := kafka()
	if err != nil {
		db.t.Fatal(err)
	}
	return db.initWith(sources, fmt.Sprintf("kafka: {brokers: '%s', topics: {partitions: 1}, %s}", brokers, strings.Join(ofKafka, ", ")))
}

// initWith is init for any broker. rest has the other keys of the configuration, with commas between them.
func (db *database) initWith(sources, rest string) *walferry {
	db.t.Helper()
	text := fmt.Sprintf("{databases: [{name: %s, dsn: '%s', slot: %[1]s, publication: walferry, %[3]s}], %[4]s}\n",
		db.name, db.dsn, strings.ReplaceAll(sources, "$", db.name), rest)
	cfg, err := config.Parse("test.yaml", []byte(text), os.LookupEnv)
	if err != nil {
		db.t.Fatal(err)
	}
	w := &walferry{db, wiring.Process{}.OpenEntry(cfg, cfg.Databases[0], zerolog.Nop())}
	if err := setup.Run(db.t.Context(), w.entry, func(string) {}); err != nil {
		db.t.Fatal(err)
	}
	return w
}

// publish runs walferry until it has published everything that is committed by now.
func (w *walferry) publish() {
	t := w.db.t
	t.Helper()
	w.db.exec("SELECT pg_logical_emit_message(true, 'end', '')")
	until, err := event.ParseLSN(w.db.query("SELECT pg_current_wal_flush_lsn()::text"))
	if err != nil {
		t.Fatal(err)
	}
	ctx, cancel := context.WithTimeout(t.Context(), patience)
	defer cancel()
	b := bridge.New(wiring.Process{}, bridge.Options{Settings: w.entry.Settings, Until: until})
	if err := b.Run(ctx); err != nil || ctx.Err() != nil {
		t.Fatalf("walferry ended with %v: %+v", err, b.Status())
	}
}

// records returns what the topic has. It has one partition.
func (db *database) records(topic string) (records []*kgo.Record) {
	db.t.Helper()
	brokers, err := kafka()
	if err != nil {
		db.t.Fatal(err)
	}
	client, err := kgo.NewClient(kgo.SeedBrokers(strings.Split(brokers, ",")...), kgo.ConsumeTopics(topic), kgo.KeepControlRecords())
	if err != nil {
		db.t.Fatal(err)
	}
	defer client.Close()
	ctx, cancel := context.WithTimeout(db.t.Context(), patience)
	defer cancel()
	ends, err := kadm.NewClient(client).ListEndOffsets(ctx, topic)
	if err != nil {
		db.t.Fatal(err)
	}
	end, _ := ends.Lookup(topic, 0)
	for int64(len(records)) < end.Offset {
		fetches := client.PollFetches(ctx)
		if err := fetches.Err(); err != nil {
			db.t.Fatalf("read %s: %v", topic, err)
		}
		records = append(records, fetches.Records()...)
	}
	return slices.DeleteFunc(records, func(r *kgo.Record) bool { return r.Attrs.IsControl() })
}
