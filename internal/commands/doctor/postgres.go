package doctor

import (
	"context"
	"errors"
	"fmt"
	"regexp"
	"slices"
	"strings"
	"time"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/commands"
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/diagnosis"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// postgres checks one database.
type postgres struct {
	diagnosis.Database
	clients []client
}

// checkDatabase returns all findings about one database. b is what the broker has found out about itself.
func (o *Options) checkDatabase(ctx context.Context, db config.Database, b finding.Broker, local status.Local) []Check {
	ctx, cancel := o.withTimeout(ctx)
	defer cancel()
	o.Entries.CloseIdle() // so that they do not add up with those of the checks
	opened := o.Entries.OpenToCheck(o.Config, db)
	defer opened.PG.CloseIdle()
	view := status.LookAfter(ctx, o.Config, opened, local, &b)
	if b.Failed() && view.LacksBroker() { // the checks that need the store would use up the time of the others
		opened = view.DB
		b.Answered = false
	}
	p := &postgres{clients: o.clients, Database: diagnosis.Database{
		DB: opened, Broker: b, TransactionAge: o.TransactionAge,
		InspectTables: commands.InspectTables,
		Running:       func() *monitor.Status { return view.Running }, Assess: view.Assess,
	}}
	unchecked := *p
	for attempt := 1; ; attempt++ {
		p.checkSource(ctx, max(diagnosis.Timeout, o.Timeout/2)) // the later checks need time too
		if attempt == maxAttempts || !p.mayHaveFailedByDrop(ctx) {
			break
		}
		*p = unchecked
	}
	p.checkSchemas(ctx)
	p.checkPause(ctx)
	p.checkMessages()
	p.checkInstances(view, o.Version)
	for _, lost := range view.LostWAL() {
		p.Add(Note, "promotion", lost.String(), "publishing continues", state.LostWALHint)
	}
	p.checkHosts(ctx) // last, because a silent host may use up the time
	return withSubjects(report("database "+db.Name, p.List), p.DB.Database)
}

// maxAttempts is how often a source is checked while tables of its patterns are being dropped.
const maxAttempts = 3

// mayHaveFailedByDrop reports whether there is a problem, and a table of a pattern was dropped during the checks.
func (p *postgres) mayHaveFailedByDrop(ctx context.Context) (dropped bool) {
	isProblem := func(f finding.Finding) bool { return f.Status == Failure || f.Status == Warning }
	if len(p.DB.Matches) == 0 || !slices.ContainsFunc(p.List, isProblem) {
		return false
	}
	_ = p.DB.PG.With(ctx, func(conn *pgx.Conn) error { // without a connection, the findings stand
		for _, m := range p.DB.Matches {
			dropped = dropped || m.Dropped(ctx, conn)
		}
		return nil
	})
	return dropped
}

// checkSource connects to Postgres, and lets the source check itself.
func (p *postgres) checkSource(ctx context.Context, timeout time.Duration) {
	ctx, cancel := context.WithTimeout(ctx, timeout)
	defer cancel()
	var err error
	if p.Config, err = p.DB.PG.Target(ctx); err == nil {
		p.Conn, err = p.DB.PG.Connect(ctx)
	}
	if err != nil {
		p.Fail("connection", "walferry cannot read events without a connection", err, "start the server, or correct the address in dsn")
		if tooManyConnections := match.SQLState(pgerrcode.TooManyConnections); tooManyConnections(err) {
			p.ReplaceCure("close other connections, or raise the limit that the message names (docs/guides/providers.md#connections)")
		}
		if line := missingHBA(err, p.Config.ConnConfig); line != "" {
			p.ReplaceCure(pg.AdviseLogin(err, "add a line to pg_hba.conf, above those that reject: "+line), "SELECT pg_catalog.pg_reload_conf();")
		}
		if wiring.LacksAccess(err) {
			p.checkStoreWithoutRole(ctx)
		}
		return
	}
	defer func() { _ = p.Conn.Close(context.WithoutCancel(ctx)) }() // the connection was only used for reading
	p.checkConnections(ctx)
	if !p.checkEdit(ctx) {
		p.checkLeftovers(ctx)
		return
	}
	wiring.Diagnose(ctx, &p.Database)
	p.checkSuperuser()
	p.checkStateConnections(ctx)
	p.agreeWithVerdict(ctx)
	if ctx.Err() == nil && !p.Conn.IsClosed() {
		p.checkReaders(ctx)
	}
}

// checkStoreWithoutRole checks Kafka's transactions before walferry's role exists, so that one request to Kafka's administrator is enough.
// The transactional ID has the system identifier, which is not known yet. An ACL for the documented prefix covers any.
func (p *postgres) checkStoreWithoutRole(ctx context.Context) {
	_, inPostgres := p.DB.Store.(state.Tables)
	if p.DB.Store != nil && !inPostgres && p.DB.Sink.IsKafka() {
		p.List = append(p.List, p.DB.Store.Check(ctx, "0", p.Broker).List...)
	}
}

// checkHosts names the hosts of the DSN that cannot be used. With the WAL, the check of the standbys has done that.
func (p *postgres) checkHosts(ctx context.Context) {
	if p.Conn == nil || !p.DB.Database.Polls() {
		return
	}
	allHosts, err := p.DB.ConnConfig()
	if err != nil { // the check of the connection has read it a moment ago
		return
	}
	hosts := config.EachHost(allHosts)
	if len(hosts) < 2 {
		return
	}
	failures := wait.Each(hosts, func(cfg *pgx.ConnConfig) error {
		conn, err := p.DB.PG.ConnectAs(ctx, cfg)
		if err != nil {
			return fmt.Errorf("%s:%d: %w", cfg.Host, cfg.Port, err)
		}
		_ = conn.Close(ctx)
		return nil
	})
	for _, err := range failures {
		if err != nil {
			p.Add(finding.Note, "connection", finding.Line(err), "walferry cannot change to this host after a failover")
		}
	}
}

func (p *postgres) checkSuperuser() {
	if p.Conn.PgConn().ParameterStatus("is_superuser") == "on" {
		p.Add(finding.Note, "superuser", "the dsn names a superuser", "walferry needs only a few of its permissions",
			"in production, give walferry a role of its own (docs/guides/production.md)")
	}
}

// agreeWithVerdict gives the failures that keep a bridge from starting the next step of `walferry status`. A check sees only its own object,
// and so cannot tell a new deployment from a damaged one.
func (p *postgres) agreeWithVerdict(ctx context.Context) {
	verdict := p.Assess(ctx).Progress
	if verdict.IsAboutPrimaries() {
		p.adviseOnPrimaries(verdict)
		return
	}
	if !verdict.Halted && !verdict.SlotLost {
		return
	}
	if verdict.Next.Runs("run") { // the checks of a start pass, and a script may start walferry only if doctor does too
		p.Add(finding.Note, "progress", verdict.Reason, "only another start shows whether the cause is gone", diagnosis.CureOf(verdict)...)
		return
	}
	said := p.Failed()
	if verdict.Next.Runs("repair") {
		said = p.adviseRepair(diagnosis.CureOf(verdict))
	}
	if verdict.Next != nil && verdict.Next.Action == hint.IfForeignSlot {
		p.adviseAdoption(diagnosis.CureOf(verdict))
	}
	if !said {
		p.ReportProgress(verdict)
	}
}

// adviseAdoption gives the cure to the failures that advise `walferry init`, which refuses a slot that another program has read.
func (p *postgres) adviseAdoption(cure []string) {
	for i, f := range p.List {
		if f.Missing {
			p.List[i].Cure = cure
		}
	}
}

// adviseRepair gives the cure to the failures that a repair ends. It reports whether any failure now advises a repair.
func (p *postgres) adviseRepair(cure []string) (advised bool) {
	for i := range p.List {
		f := &p.List[i]
		var class bridge.Class
		if explained, ok := errors.AsType[*bridge.Error](bridge.Explain("", f.Err)); ok {
			class = explained.Class
		}
		switch {
		case errors.Is(f.Err, replication.ErrUnpublished): // after its statement, the repair needs no administrator
		case f.Missing || wiring.IsMissing(f.Err) || class == bridge.Gap:
			if f.Err != nil {
				f.Found = finding.Line(f.Err)
				f.Err = nil
			}
			f.First = p.Grants
			f.Cure = cure
			advised = true
		case class == bridge.Lost: // its own cure also says how to prevent that
			advised = true
		}
	}
	return advised
}

// rejected finds the client's address in "no pg_hba.conf entry for host …", in any language.
var rejected = regexp.MustCompile(`"([0-9a-fA-F.:]+)"`)

// missingHBA returns the pg_hba.conf line that would allow the rejected connection. If err has another cause, it returns "".
func missingHBA(err error, cfg *pgx.ConnConfig) string {
	refused, ok := errors.AsType[*pgconn.PgError](err)
	if !ok || refused.Code != pgerrcode.InvalidAuthorizationSpecification || refused.Routine != "ClientAuthentication" {
		return ""
	}
	host := rejected.FindStringSubmatch(refused.Message)
	if host == nil {
		return ""
	}
	length := 32
	if strings.Contains(host[1], ":") {
		length = 128
	}
	return fmt.Sprintf("host %q %q %s/%d scram-sha-256", cfg.Database, cfg.User, host[1], length)
}
