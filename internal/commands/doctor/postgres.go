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
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/delivery/readers"
	"github.com/walferry/walferry/internal/doctorchecks"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/quote"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source/configchange"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/wiring"
	"github.com/walferry/walferry/replication"
)

// postgres checks one database.
type postgres struct {
	doctorchecks.Database
	clients []client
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
		p.Add(finding.Note, "progress", verdict.Reason, "only another start shows whether the cause is gone", doctorchecks.CureOf(verdict)...)
		return
	}
	said := p.Failed()
	if verdict.Next.Runs("repair") {
		said = p.adviseRepair(doctorchecks.CureOf(verdict))
	}
	if verdict.Next != nil && verdict.Next.Action == hint.IfForeignSlot {
		p.adviseAdoption(doctorchecks.CureOf(verdict))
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

// compareTimeout leaves time for the other checks if the store does not answer.
const compareTimeout = 10 * time.Second

// checkEdit reports how the file differs from the deployment. It returns false if the file may be that of another deployment. The checks of the
// source would then advise commands that are refused.
func (p *postgres) checkEdit(ctx context.Context) (own bool) {
	const name = "edit"
	ctx, cancel := context.WithTimeout(ctx, compareTimeout)
	defer cancel()
	differences, err := database.CompareOn(ctx, p.DB, p.Conn)
	if err != nil {
		p.Add(Note, name, "unknown: "+finding.Line(err), "a difference between this file and the deployment would not be noticed here")
		return true
	}
	for _, d := range differences {
		check := name
		if d.OfTables {
			check = "sources"
		}
		switch {
		case d.Effect == configchange.Harmless:
			p.OK(check, "%s", d.Reason)
		case d.Effect == configchange.Refused:
			p.Add(Failure, check, d.Reason, "walferry does not start with this file", d.Next)
		case d.Warns && d.OfTables: // a new address must not fail a check before each rollout
			p.Add(Warning, check, d.Reason, "events may stop", d.Next)
		default:
			p.Add(Note, check, d.Reason, d.Next)
		}
	}
	return differences.Foreign() == nil
}

// checkInstances lists the instances, and reports what differs between them. version is that of the command.
func (p *postgres) checkInstances(view *status.View, version string) {
	for _, i := range view.Instances {
		switch {
		case i.Silent:
			p.Add(Note, instance.Check, i.String(), "it was killed, hangs, or does not reach the store")
		case !i.Status.Ready:
			p.Add(Note, instance.Check, i.String(), "it is not ready")
		default:
			p.OK(instance.Check, "%s", i)
		}
	}
	if view.Unlisted != "" {
		p.Add(Note, instance.Check, view.Unlisted, "only an instance at admin.listen is seen")
	}
	p.Take(view.Findings(version))
}

// checkMessages warns of logical messages that look like events, and that the running bridge has ignored. Only their reader can know of them.
func (p *postgres) checkMessages() {
	running := p.Running()
	if running == nil {
		return
	}
	for _, ignored := range running.Ignored.All() {
		p.Add(Warning, "ignored messages", ignored.String(), "if they are events, consumers do not have them", ignored.Hint)
	}
}

// checkPause warns of a pause. Other checks report a store that cannot be read.
func (p *postgres) checkPause(ctx context.Context) {
	ctx, cancel := context.WithTimeout(ctx, 3*time.Second)
	defer cancel()
	if pause, _ := p.DB.ReadPause(ctx); pause != nil {
		p.Add(Warning, "bridge", pause.String(), "no event is published, and all wait in Postgres",
			quote.Command("walferry resume --database %s", p.DB.Database.Name))
	}
}

// adviseOnPrimaries reports a verdict that doubts the server. It comes first, because the other findings may be about the wrong one.
// Its advice replaces that for a gap.
func (p *postgres) adviseOnPrimaries(verdict *flow.Judgement) {
	cure := doctorchecks.CureOf(verdict)
	others := slices.DeleteFunc(p.List, func(f finding.Finding) bool { return f.Found == verdict.Sentence() })
	for i := range others {
		f := &others[i]
		explained, failed := errors.AsType[*bridge.Error](bridge.Explain("", f.Err))
		isGap := failed && explained.Class == bridge.Gap
		if isGap {
			f.Found = finding.Line(f.Err)
			f.Err = nil
		}
		if isGap || f.Missing {
			f.Cure = cure
		}
	}
	p.List = nil
	p.Add(finding.Failure, "primary", verdict.Sentence(), "events may wait on a server that walferry does not read", cure...)
	p.List = append(p.List, others...)
}

// checkLeftovers reports the slots that the configuration has left behind, and returns them.
func (p *postgres) checkLeftovers(ctx context.Context) []readers.Leftover {
	db := &p.DB.Database
	leftovers, err := readers.Leftovers(ctx, p.Conn, db, p.DB.Entries)
	if err != nil {
		p.Add(finding.Note, "leftover slot", "unknown: "+finding.Line(err), "a slot that nobody reads fills the disk")
	}
	for _, l := range leftovers {
		p.List = append(p.List, l.Finding())
	}
	return leftovers
}

// checkReaders reports leftover slots, the other deployments that read the outbox tables, and those that are not registered.
func (p *postgres) checkReaders(ctx context.Context) {
	const name = "readers"
	leftovers := p.checkLeftovers(ctx)
	if len(p.DB.Database.Outbox) == 0 {
		return
	}
	list, err := readers.Read(ctx, p.Conn, &p.DB.Database)
	var unlisted, others []string
	if err == nil {
		unlisted, err = list.Unlisted(ctx, p.Conn)
	}
	if err != nil {
		p.Add(finding.Note, name, "unknown: "+finding.Line(err), "another walferry may read the same tables")
		return
	}
	for _, t := range p.DB.Database.Outbox {
		for _, e := range list.Others(t.Table, "") {
			others = append(others, e.Reader)
		}
	}
	slices.Sort(others)
	others = slices.Compact(others)
	if len(others) > 0 {
		p.OK(name, "rows are deleted only after these other readers have passed them: %s", finding.Some(others))
		if slices.ContainsFunc(leftovers, func(l readers.Leftover) bool { return slices.ContainsFunc(others, l.IsReader) }) {
			p.Regrade(finding.Note)
		}
	}
	if len(unlisted) > 0 {
		p.Add(finding.Warning, name, "these other readers of the outbox tables are not registered: "+finding.Some(unlisted),
			"`keep` and `walferry prune` cannot tell which rows they have sent, and so either delete rows too early or keep them all",
			"upgrade them, and for each run `walferry init --admin-dsn ADMIN_DSN --config ITS_FILE`")
	}
	if list.Has(readers.NameOf(&p.DB.Database)) {
		return
	}
	status := finding.Note
	if len(others)+len(unlisted) > 0 {
		status = finding.Warning
	}
	why := ""
	if p.DB.ReadsTables {
		why = "polling does not report rows that vanish either"
	}
	if !list.Exists && status == finding.Note {
		publications, _ := database.ForeignPublications(ctx, p.DB.Settings, p.Conn, readers.Schema) // after an error, `walferry init` says the same
		if len(publications) > 0 {
			p.Add(status, name, readers.WhyOmitted(publications), why)
			return
		}
	}
	p.Add(status, name, readers.WhyRegister, why, readers.HowToRegister)
}

// checkSchemas checks the schema registry for each source that uses it.
func (p *postgres) checkSchemas(ctx context.Context) {
	const name = "schemas"
	type use struct {
		schema config.Schema
		topic  string
	}
	routes, checked := p.DB.RouteConfig().Sources, map[use]bool{}
	for i, r := range p.DB.Database.Sources() {
		for _, topic := range routes[i].Patterns() {
			if r.Schema.Type == "" || config.IgnoresTopic(&p.DB.Database, topic) || checked[use{r.Schema, topic}] {
				continue
			}
			checked[use{r.Schema, topic}] = true
			if subjects, err := p.DB.Schema(r.Schema).Check(ctx, topic); err != nil {
				p.Fail(name, "walferry stops at the first event for topic "+topic, err, "start the registry, or correct schema_registry.url")
			} else {
				p.OK(name, "subjects in the registry for topic %s: %d", topic, len(subjects))
			}
		}
	}
}

// checkConnections compares the limits that apply to dsn with what the configuration needs. It sets p.Connections and p.Slots.
func (p *postgres) checkConnections(ctx context.Context) {
	d := demandOn(p.clients, p.Config.ConnConfig)
	p.Connections = d.role.Limit()
	p.Slots = d.slots
	limits, err := readLimits(ctx, p.Conn, d)
	p.reportLimits(limits, err)
}

// checkStateConnections does the same for state.dsn. The check of the store reports a login that fails.
func (p *postgres) checkStateConnections(ctx context.Context) {
	if !p.DB.State.Elsewhere() || !p.Readable {
		return
	}
	limits, err := p.readStateLimits(ctx)
	for i := range limits {
		limits[i].of += " of state.dsn"
		limits[i].cure = "on the server of state.dsn: " + limits[i].cure
	}
	p.reportLimits(limits, err)
}

func (p *postgres) readStateLimits(ctx context.Context) ([]limit, error) {
	login, err := p.DB.State.ConnConfig()
	if err != nil {
		return nil, err
	}
	conn, err := p.DB.PG.ConnectAs(ctx, login)
	if err != nil {
		return nil, err
	}
	defer pg.Disconnect(ctx, conn)
	return readLimits(ctx, conn, demandOn(p.clients, login))
}

func (p *postgres) reportLimits(limits []limit, err error) {
	if err != nil {
		p.Fail(connectionLimit, "it cannot be checked", err)
		p.Regrade(finding.Warning)
	}
	for _, l := range limits {
		found := fmt.Sprintf("%s may have %d connections, and walferry needs up to %d", l.of, l.allowed, l.needed.Limit())
		switch {
		case l.allowed < 0:
		case l.allowed < l.needed.Limit():
			why := fmt.Sprintf("a leader holds %d, and up to %d while its tasks run. The rest is for a standby and a command. With fewer, any of them may be refused",
				l.needed.Rest, l.needed.Peak)
			p.Add(l.severity(), connectionLimit, found, why, l.cure)
		case !l.usual:
			p.OK(connectionLimit, "%s", found)
		}
	}
}
