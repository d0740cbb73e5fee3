package world

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"testing"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/commands/recovery"
	"github.com/walferry/walferry/internal/publish/halt"
)

// TransactionalID is what the checkpoints of a world are written with.
func (k Kafka) TransactionalID() string {
	k.w.T.Helper()
	db := k.w.Cfg.Databases[0]
	return "walferry/" + k.w.Query("SELECT system_identifier::text FROM pg_control_system()") + "/" + db.Name + "/" + db.Slot
}

func (w *World) Order2(id string) []Content {
	w.T.Helper()
	return w.Emit("INSERT INTO outbox VALUES ($1, 'order', 'k', 'T', '1')"+Returning, id)
}

// PositionOfPoison returns the position that the bridge halted before.
func (cmds Commands) PositionOfPoison() string {
	cmds.w.T.Helper()
	p, err := halt.Read(cmds.w.T.Context(), cmds.w.Open())
	if err != nil || p.Note == nil {
		cmds.w.T.Fatalf("no note of poison: %v", err)
	}
	return p.Note.Position
}

// Recovered is what a recovery came to.
type Recovered struct {
	*recovery.Report
	Said    []string
	SentIDs []string // ids, in their order
}

// Recovering runs a recovery of the world, or its backfill, in this process.
func (cmds Commands) Recovering(ctx context.Context, run func(context.Context, recovery.Options) (*recovery.Report, error), edit func(*recovery.Options)) (r Recovered, err error) {
	cmds.w.T.Helper()
	o := recovery.Options{
		DB:  cmds.w.Open(),
		Say: func(line string) { r.Said = append(r.Said, line) },
		Sent: func(s recovery.Sent) error {
			r.SentIDs = append(r.SentIDs, s.ID)
			return nil
		},
	}
	if edit != nil {
		edit(&o)
	}
	r.Report, err = run(ctx, o)
	return r, err
}

// Recover runs `walferry recover`, which must succeed.
func (cmds Commands) Recover() Recovered {
	cmds.w.T.Helper()
	r, err := cmds.Recovering(cmds.w.T.Context(), recovery.Run, nil)
	if err != nil {
		cmds.w.T.Fatalf("recover: %v; it said:\n%s", err, strings.Join(r.Said, "\n"))
	}
	return r
}

// MustSend fails unless these events were sent, in their order, and the report says so.
func (r Recovered) MustSend(t *testing.T, want []Content) {
	t.Helper()
	var ids []string
	for _, e := range want {
		ids = append(ids, e.ID)
	}
	if !slices.Equal(r.SentIDs, ids) {
		t.Errorf("sent %d rows %q, want %d: %q", len(r.SentIDs), r.SentIDs, len(ids), ids)
	}
	if n := int64(len(ids)); r.Report.Sent != n || r.Missing != n || n > 0 && (r.First.ID != ids[0] || r.Last.ID != ids[n-1]) {
		t.Errorf("the report says %+v, want %d", r.Report, n)
	}
	isNeedless := func(line string) bool { // a promotion or a move is a reason to warn of lost transactions
		countsRepeats := strings.Contains(line, "will be published, and may")
		isOfAMove := strings.Contains(line, "events that the database has lost") || strings.Contains(line, "after a dump or a copy")
		return strings.Contains(line, "warning: ") && !isOfAMove && !countsRepeats
	}
	said := strings.Join(r.Said, "\n")
	if slices.ContainsFunc(r.Said, isNeedless) {
		t.Errorf("it warned without need:\n%s", said)
	}
}

func (r Recovered) MustSay(t *testing.T, parts ...string) {
	t.Helper()
	for _, part := range parts {
		if !strings.Contains(strings.Join(r.Said, "\n"), part) {
			t.Errorf("it does not say %q, but:\n%s", part, strings.Join(r.Said, "\n"))
		}
	}
}

// DropOwnSlot drops the world's slot as soon as nobody holds it.
func (pg Postgres) DropOwnSlot() { pg.DropSlot(pg.w.Prefix) }

// Another opens another connection to the world's database.
func (pg Postgres) Another() *pgx.Conn {
	pg.w.T.Helper()
	conn, err := pgx.Connect(pg.w.T.Context(), DSNOf(pg.w.T, pg.w.Admin, pg.w.Prefix))
	if err != nil {
		pg.w.T.Fatal(err)
	}
	pg.w.T.Cleanup(func() { _ = conn.Close(context.Background()) })
	return conn
}

// On runs statements on another connection.
func (pg Postgres) On(conn *pgx.Conn, statements ...string) {
	pg.w.T.Helper()
	for _, sql := range statements {
		if _, err := conn.Exec(pg.w.T.Context(), sql); err != nil {
			pg.w.T.Fatalf("%s: %v", sql, err)
		}
	}
}

// NumberedID returns a uuid.
func NumberedID(n int) string { return fmt.Sprintf("00000000-0000-4000-8000-%012d", n) }
