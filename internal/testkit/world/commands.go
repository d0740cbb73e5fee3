package world

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/ops/doctor"
	"github.com/walferry/walferry/internal/ops/prune"
	"github.com/walferry/walferry/internal/ops/setup"
	"github.com/walferry/walferry/internal/wiring"
)

// Accept goes on after a gap as `walferry run` or `walferry init` does, and returns what that says.
func (w *World) Accept(init bool) string {
	w.T.Helper()
	if init {
		var said strings.Builder
		o := w.Wiring()
		o.AcceptGap = true
		if err := setup.Run(w.T.Context(), wiring.Open(o), func(line string) { said.WriteString(line + "\n") }); err != nil {
			w.T.Fatal(err)
		}
		return said.String()
	}
	o := w.Options(w.WALEnd(), zerolog.InfoLevel)
	o.AcceptGap = true
	r := w.Start(o)
	if err := r.Wait(); err != nil {
		w.T.Fatal(err)
	}
	w.AwaitNoWalsender()
	return fmt.Sprint(r.Log)
}

// Configure adds tables to the configuration, with the options of the first.
func (w *World) Configure(tables ...string) {
	db := &w.Cfg.Databases[0]
	outbox := []config.Outbox{db.Outbox[0]}
	for _, table := range tables {
		o := db.Outbox[0]
		o.Table = "public." + table
		outbox = append(outbox, o)
	}
	db.Outbox = outbox
}

// Doctor returns what `walferry doctor` finds: the errors and warnings, and everything as text.
func (w *World) Doctor(age time.Duration) (problems []doctor.Check, all string) {
	w.T.Helper()
	ctx, cancel := context.WithTimeout(w.T.Context(), Patience)
	defer cancel()
	for _, c := range doctor.Run(ctx, doctor.Options{Config: w.Cfg, Databases: w.Cfg.Databases, File: w.ConfigFile(""), TransactionAge: age}) {
		all += fmt.Sprintf("%s %s: %s\n\t%s %v\n", c.Status, c.Name, c.Found, c.Why, c.Cure)
		if c.Status == doctor.Failure || c.Status == doctor.Warning {
			problems = append(problems, c)
		}
	}
	return problems, all
}

func (w *World) MustBeHealthy() {
	w.T.Helper()
	problems, all := w.Doctor(0)
	if len(problems) > 0 {
		w.T.Errorf("%d problems of a healthy pair:\n%s", len(problems), all)
	}
	topics := regexp.MustCompile(`(\d+) of (\d+) are as they must be`).FindStringSubmatch(all)
	if topics != nil && topics[1] != topics[2] {
		w.T.Errorf("some topics of a healthy pair are not as they must be:\n%s", all)
	}
}

// WaitsForLock fails unless a statement like this one waits for a lock.
func (w *World) WaitsForLock(statement string) error {
	if w.Query("SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE $1", statement) == "0" {
		return errors.New("nobody waits")
	}
	return nil
}

// Init runs `walferry init` in this process and returns its lines.
func (w *World) Init() []string {
	w.T.Helper()
	did, err := w.TryInit(false)
	if err != nil {
		w.T.Fatal(err)
	}
	return did
}

// TryInit leaves out what its lines say of a checkpoint, the topic of all checkpoints, and the note on superusers.
func (w *World) TryInit(acceptGap bool) (did []string, err error) {
	w.T.Helper()
	o := w.Wiring()
	o.AcceptGap = acceptGap
	err = setup.Run(w.T.Context(), wiring.Open(o), func(line string) {
		for _, varies := range []string{FirstCheckpoint, KeptCheckpoint} {
			if strings.HasPrefix(line, varies) {
				line = varies
			}
		}
		if !strings.HasPrefix(line, "created topic ") && !strings.HasPrefix(line, OpenTransactions) && !strings.Contains(line, "a superuser") { // which all worlds share
			did = append(did, line)
		}
	})
	return did, err
}

const (
	FirstCheckpoint = "wrote the first checkpoint"
	KeptCheckpoint  = "kept the checkpoint before the gap"

	OpenTransactions = "waits for transactions that are open, to create slot "
)

// DoctorSays fails the test unless doctor's report has each of the parts.
func (w *World) DoctorSays(parts ...string) (all string) {
	w.T.Helper()
	_, all = w.Doctor(0)
	for _, part := range parts {
		if !strings.Contains(all, part) {
			w.T.Errorf("doctor does not say %q:\n%s", part, all)
		}
	}
	return all
}

const OneDay = 24 * time.Hour

func (w *World) PruneOptions() prune.Options {
	return prune.Options{DB: w.Open(), Keep: 7 * OneDay, Timeout: Patience, Say: func(line string) { w.T.Log(line) }}
}

// OutboxContent lists the keys in the outbox, and after a slash its partitions.
func (w *World) OutboxContent() string {
	w.T.Helper()
	return w.Query(`SELECT concat((SELECT string_agg(DISTINCT aggregateid, ' ' ORDER BY aggregateid) FROM outbox), '/',
		(SELECT string_agg(relid::text, ' ' ORDER BY relid::text) FROM pg_partition_tree('outbox') WHERE level > 0))`)
}

// PruneTo prunes until the outbox has this content. One run may leave something, if autovacuum has a transaction or a lock.
func (w *World) PruneTo(o prune.Options, want string) (last error) {
	w.T.Helper()
	Await(w.T, "the outbox to be pruned", func() error {
		w.WALEnd() // an idle Postgres takes up to 15 s to flush WAL that no commit needs
		last = prune.Run(w.T.Context(), o)
		if got := w.OutboxContent(); got != want {
			return fmt.Errorf("it has %q, want %q; prune returned %w", got, want, last)
		}
		return nil
	})
	return last
}
