package compat

import (
	"cmp"
	"context"
	"crypto/rand"
	"fmt"
	"io"
	"net/http"
	"os"
	"path/filepath"
	"regexp"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// world is a Postgres server, topics with a prefix of their own, and the settings for the commands that start next.
type world struct {
	*testing.T
	dir, dsn, prefix string
	sql              *pgx.Conn

	outbox, database, top string // more YAML for the outbox table, the database and the top level
	maxRecord             string // 1KiB if empty
	admin                 string
	sink                  string // the YAML in sink that chooses a broker; Kafka if empty
	routing               string // the YAML that gives the rows their topic; PREFIXevents if empty
	source                string // the YAML that chooses the source; a slot if empty

	env []string // more environment variables for walferry
}

// newWorld returns a world on a Postgres server that earlier tests may have used.
func newWorld(t *testing.T) *world {
	t.Helper()
	return worldIn(t, borrowDatabase(t))
}

// newWorldOnNewServer is for a test that changes the server's settings, or needs the same OIDs in each run.
func newWorldOnNewServer(t *testing.T) *world {
	t.Helper()
	pg := must(startPostgres(t.Context()))(t)
	t.Cleanup(func() { pg.Close() })
	return worldIn(t, pg.DSN("postgres"))
}

func worldIn(t *testing.T, dsn string) *world {
	t.Helper()
	w := &world{T: t, dir: t.TempDir(), dsn: dsn, prefix: strings.ToLower(rand.Text()[:8]) + "."}
	w.sql = must(pgx.Connect(t.Context(), w.dsn))(t)
	t.Cleanup(func() { w.sql.Close(context.Background()) })
	w.exec(`create table outbox (id text primary key, aggregatetype text not null, aggregateid text not null, type text not null, payload jsonb,
		n bigserial, written timestamptz not null default now() - interval '30 days')`)
	return w
}

// stateKey begins the keys of the world in its checkpoint topic.
func (w *world) stateKey() string {
	if w.source == "" {
		return "shop/walferry"
	}
	return "shop/walferry_shop"
}

// config writes the current settings to a new file, and returns its name.
func (w *world) config() string {
	w.Helper()
	routing := cmp.Or(w.routing, "topic: "+w.prefix+"events")
	return w.write(rand.Text()+".yaml", fmt.Sprintf(`databases:
  - name: shop
    dsn: %q
    %s
    outbox: [{table: outbox, %s, order_column: "n", %s}]
    %s
admin: {listen: %q}
%s
%s
`, w.dsn, cmp.Or(w.source, "slot: walferry\n    publication: walferry"), routing, w.outbox, w.database, w.admin, w.brokerYAML(), w.top))
}

func (w *world) brokerYAML() string {
	maxRecord := cmp.Or(w.maxRecord, "1KiB")
	switch {
	case w.sink == "":
		return fmt.Sprintf(`kafka: {brokers: [%q], max_record: %s, dead_letter_topic: %sdead}
checkpoint: {topic: %[3]sstate, interval: 100ms}`, must(kafkaAddr())(w.T), maxRecord, w.prefix)
	case strings.HasPrefix(w.sink, "file:"):
		return fmt.Sprintf("sink: {%s}", w.sink)
	}
	return fmt.Sprintf("sink: {%s, max_record: %s}\ncheckpoint: {interval: 100ms}", w.sink, maxRecord)
}

// start runs a command of v with the current settings.
func (w *world) start(v *version, args ...string) *process {
	w.Helper()
	return launchWith(w.T, w.env, must(v.binary())(w.T), w.dir, append(args, "-c", w.config())...)
}

// ok runs a command that must succeed, and returns its standard output.
func (w *world) ok(v *version, args ...string) string {
	w.Helper()
	return w.start(v, args...).exits(0).Stdout()
}

// says returns all that a command prints, whatever its exit code.
func (w *world) says(v *version, args ...string) string {
	w.Helper()
	p := w.start(v, args...)
	p.Wait()
	return p.Output()
}

// catchUp starts a bridge that ends when it has published what is committed by now.
func (w *world) catchUp(v *version, flags ...string) *process {
	w.Helper()
	return w.start(v, append([]string{"run", "--until-lsn", w.text("select pg_current_wal_flush_lsn()::text")}, flags...)...)
}

// run starts a bridge with a new admin address, and waits until it is in a state.
func (w *world) run(v *version, state string, flags ...string) *process {
	w.Helper()
	w.admin = servers.HeldAddr(w.T)
	p := w.start(v, append([]string{"run"}, flags...)...)
	w.awaitState(p, state)
	return p
}

// awaitState waits for a state of p, which must be the bridge that run has started last.
func (w *world) awaitState(p *process, state string) {
	w.Helper()
	pattern := regexp.MustCompile(`"state": ?"` + state + `"`)
	p.await("the state "+state, func() bool { _, body := w.get("/status"); return pattern.MatchString(body) })
}

// awaitConfirmed waits until p has confirmed what is committed by now.
func (w *world) awaitConfirmed(p *process) {
	w.Helper()
	lsn := w.text("select pg_current_wal_flush_lsn()::text")
	p.await("the confirmation of "+lsn, func() bool {
		return w.text("select (confirmed_flush_lsn >= $1::text::pg_lsn)::text from pg_replication_slots where slot_name = 'walferry'", lsn) == "true"
	})
}

// get asks the admin server. head is the status code and the media type, or empty if nobody answers.
func (w *world) get(path string) (head, body string) {
	response, err := http.Get("http://" + w.admin + path)
	if err != nil {
		return "", ""
	}
	defer response.Body.Close()
	media, _, _ := strings.Cut(response.Header.Get("Content-Type"), ";")
	return fmt.Sprint(response.StatusCode, " ", media), string(must(io.ReadAll(response.Body))(w.T))
}

var position = regexp.MustCompile(`\d{10,}/\d+/[0-9A-F]+/[0-9A-F]+/\d+`)

// halt runs v until it halts before an event, and returns the position of that.
func (w *world) halt(v *version) string {
	w.Helper()
	all := position.FindAllString(w.catchUp(v).exits(65).Output(), -1)
	if len(all) == 0 {
		w.Fatal("the log has no position")
	}
	return all[len(all)-1]
}

func (w *world) exec(sql string, args ...any) {
	w.Helper()
	must(w.sql.Exec(w.Context(), sql, args...))(w.T)
}

func (w *world) text(sql string, args ...any) (text string) {
	w.Helper()
	check(w.T, w.sql.QueryRow(w.Context(), sql, args...).Scan(&text))
	return text
}

// insert commits a row for each id. The first letter of an id is the key.
func (w *world) insert(ids ...string) {
	w.Helper()
	for _, id := range ids {
		w.exec("insert into outbox values ($1, 'order', $2, 'Placed', $3)", id, id[:1], payload(id))
	}
}

// payload returns that of an event. If the id ends with "!", it is too large for a record of 1 KiB.
func payload(id string) string {
	if strings.HasSuffix(id, "!") {
		return fmt.Sprintf(`{"id": %q, "pad": %q}`, id[:2], strings.Repeat("x", 1100))
	}
	return fmt.Sprintf(`{"id": %q}`, id)
}

// freeSlot ends the walsender of a bridge that has ended, if it is still there.
func (w *world) freeSlot() {
	w.Helper()
	w.exec("select pg_terminate_backend(active_pid, 60000) from pg_replication_slots where active")
}

func (w *world) dropSlot() {
	w.Helper()
	w.freeSlot()
	w.exec("select pg_drop_replication_slot('walferry')")
}

func (w *world) write(name, text string) string {
	w.Helper()
	check(w.T, os.WriteFile(filepath.Join(w.dir, name), []byte(text), 0o600))
	return name
}

func (w *world) read(name string) string {
	w.Helper()
	return string(must(os.ReadFile(filepath.Join(w.dir, name)))(w.T))
}

// decide runs v until it halts, and decides that the event becomes a dead letter. It returns the event's position.
func (w *world) decide(v *version, flags ...string) string {
	w.Helper()
	at, command := w.halt(v), []string{"dlq", "add"}
	if v == first {
		w.freeSlot()
		command = []string{"poison", "dead-letter"}
	}
	w.ok(v, append(append(command, at), flags...)...)
	return at
}

// emit commits an event as a logical message with the prefix "outbox". members is more JSON, with a comma at its end.
func (w *world) emit(id, members string) {
	w.Helper()
	w.exec("select pg_logical_emit_message(true, 'outbox', $1::text)",
		fmt.Sprintf(`{"id": %q, "aggregatetype": "order", "aggregateid": %q, %s "payload": %s}`, id, id[:1], members, payload(id)))
}

// publishMessages sends the logical messages to the topic of the rows. options is more YAML.
func (w *world) publishMessages(options string) {
	w.database = fmt.Sprintf("messages: {prefix: outbox, topic: %sevents, %s}", w.prefix, options)
}
