package world

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"strings"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/commands/doctor"
	"github.com/walferry/walferry/internal/commands/prune"
	"github.com/walferry/walferry/internal/commands/setup"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/wiring"
)

// Commands is walferry's commands for the world, which run in this process.
type Commands struct{ w *World }

func (w *World) Commands() Commands { return Commands{w} }

// Accept goes on after a gap as `walferry run` or `walferry init` does, and returns what that says.
func (cmds Commands) Accept(init bool) string {
	cmds.w.T.Helper()
	if init {
		var said strings.Builder
		o := cmds.w.Wiring()
		o.AcceptGap = true
		if err := setup.Run(cmds.w.T.Context(), wiring.Process{}.Open(o), func(line string) { said.WriteString(line + "\n") }); err != nil {
			cmds.w.T.Fatal(err)
		}
		return said.String()
	}
	o := cmds.w.Options(cmds.w.Postgres().WALEnd(), zerolog.InfoLevel)
	o.AcceptGap = true
	r := cmds.w.Start(o)
	if err := r.Wait(); err != nil {
		cmds.w.T.Fatal(err)
	}
	cmds.w.Postgres().AwaitNoWalsender()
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
func (cmds Commands) Doctor(age time.Duration) (problems []doctor.Check, all string) {
	cmds.w.T.Helper()
	ctx, cancel := context.WithTimeout(cmds.w.T.Context(), Patience)
	defer cancel()
	for _, c := range doctor.Run(ctx, doctor.Options{Config: cmds.w.Cfg, Databases: cmds.w.Cfg.Databases, File: cmds.w.ConfigFile(""), TransactionAge: age}) {
		all += fmt.Sprintf("%s %s: %s\n\t%s %v\n", c.Status, c.Name, c.Found, c.Why, c.Cure)
		if c.Status == doctor.Failure || c.Status == doctor.Warning {
			problems = append(problems, c)
		}
	}
	return problems, all
}

func (cmds Commands) MustBeHealthy() {
	cmds.w.T.Helper()
	problems, all := cmds.Doctor(0)
	if len(problems) > 0 {
		cmds.w.T.Errorf("%d problems of a healthy pair:\n%s", len(problems), all)
	}
	topics := regexp.MustCompile(`(\d+) of (\d+) are configured correctly`).FindStringSubmatch(all)
	if topics != nil && topics[1] != topics[2] {
		cmds.w.T.Errorf("some topics of a healthy pair are not as they must be:\n%s", all)
	}
}

// WaitsForLock fails unless a statement like this one waits for a lock.
func (pg Postgres) WaitsForLock(statement string) error {
	if pg.w.Query("SELECT count(*)::text FROM pg_stat_activity WHERE datname = current_database() AND wait_event_type = 'Lock' AND query LIKE $1",
		statement) == "0" {
		return errors.New("nobody waits")
	}
	return nil
}

// Init runs `walferry init` in this process and returns its lines.
func (cmds Commands) Init() []string {
	cmds.w.T.Helper()
	did, err := cmds.TryInit(false)
	if err != nil {
		cmds.w.T.Fatal(err)
	}
	return did
}

// TryInit leaves out what its lines say of a checkpoint, the topic of all checkpoints, and the notes on superusers and on the server's defaults.
func (cmds Commands) TryInit(acceptGap bool) (did []string, err error) {
	cmds.w.T.Helper()
	o := cmds.w.Wiring()
	o.AcceptGap = acceptGap
	err = setup.Run(cmds.w.T.Context(), wiring.Process{}.Open(o), func(line string) {
		for _, varies := range []string{FirstCheckpoint, KeptCheckpoint} {
			if strings.HasPrefix(line, varies) {
				line = varies
			}
		}
		if strings.HasPrefix(line, "note: max_slot_wal_keep_size") || strings.HasPrefix(line, "note: no column gives") {
			return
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
func (cmds Commands) DoctorSays(parts ...string) (all string) {
	cmds.w.T.Helper()
	_, all = cmds.Doctor(0)
	for _, part := range parts {
		if !strings.Contains(all, part) {
			cmds.w.T.Errorf("doctor does not say %q:\n%s", part, all)
		}
	}
	return all
}

const OneDay = 24 * time.Hour

func (cmds Commands) PruneOptions() prune.Options {
	return prune.Options{DB: cmds.w.Open(), Keep: 7 * OneDay, Timeout: Patience, Say: func(line string) { cmds.w.T.Log(line) }}
}

// OutboxContent lists the keys in the outbox, and after a slash its partitions.
func (pg Postgres) OutboxContent() string {
	pg.w.T.Helper()
	return pg.w.Query(`SELECT concat((SELECT string_agg(DISTINCT aggregateid, ' ' ORDER BY aggregateid) FROM outbox), '/',
		(SELECT string_agg(relid::text, ' ' ORDER BY relid::text) FROM pg_partition_tree('outbox') WHERE level > 0))`)
}

// PruneTo prunes until the outbox has this content. One run may leave something, if autovacuum has a transaction or a lock.
func (cmds Commands) PruneTo(o prune.Options, want string) (last error) {
	cmds.w.T.Helper()
	Await(cmds.w.T, "the outbox to be pruned", func() error {
		cmds.w.Postgres().WALEnd() // an idle Postgres takes up to 15 s to flush WAL that no commit needs
		last = prune.Run(cmds.w.T.Context(), o)
		if got := cmds.w.Postgres().OutboxContent(); got != want {
			return fmt.Errorf("it has %q, want %q; prune returned %w", got, want, last)
		}
		return nil
	})
	return last
}
