package main

import (
	"cmp"
	"errors"
	"fmt"
	"io"
	"maps"
	"slices"
	"strings"
	"text/tabwriter"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/spf13/cobra"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/internal/lib/plural"
)

func statusCommand(p *process) *command {
	cmd := p.newCommand(&cobra.Command{
		Use:   "status",
		Short: "Show whether events are published, the instances, and the lag",
		Long: "Show whether the events of each database are being published. Then show its instances, the\n" +
			"figures of the leader, and its slot or its waiting rows. This works\n" +
			"wherever Postgres and the store can be reached, and changes nothing.\n" +
			"Databases that need attention come first, except in JSON. A terminal shows fewer rows\n" +
			"for a healthy database: `walferry status | cat` shows all.\n\n" +
			"The exit code is 1 if a database is halted or stalled, if events may wait and the\n" +
			"broker cannot be reached, if a slot cannot be read or keeps 80 % of its limit,\n" +
			"or if the audit has found unsent rows.",
		Example: "  walferry status --config walferry.yaml\n  walferry status --json",
		Args:    noArgs,
	})
	choiceFlags(cmd)
	adminListenFlag(cmd)
	out, timeout := jsonFlag[[]status.Report](cmd), timeoutFlag(cmd, 30*time.Second)
	ignoreHalt := cmd.Flags().Bool("ignore-halt", false, "show a halted bridge, but fail only if a slot is lost or cannot be read")
	cmd.RunE = func(*cobra.Command, []string) error {
		cfg, databases, err := chosen(cmd, needsNothing)
		if err != nil {
			return err
		}
		ctx, cancel := within(cmd, *timeout)
		defer cancel()
		reports := status.Collect(ctx, cmd.entries, cfg, databases, version)
		for _, r := range reports {
			r.Progress.Next = r.Progress.Next.WithFile(givenFile(cmd))
			r.Progress.Cure = cmd.advisor.target(r.Database).Text(r.Progress.Cure)
		}
		if out.on {
			err = out.print(reports)
		} else {
			brief := columns(cmd.OutOrStdout()) > 0
			err = printTable(cmd.OutOrStdout(), func(w io.Writer) error { return printReports(w, cmd.advisor, reports, brief) })
		}
		return cmp.Or(err, statusError(reports, *ignoreHalt))
	}
	return cmd
}

// statusError returns why `walferry status` fails, or nil.
func statusError(reports []status.Report, ignoreHalt bool) error {
	var all []error
	for _, r := range reports {
		switch {
		case r.Progress.Lost():
			all = append(all, fmt.Errorf("database %s: the slot is lost", r.Database))
		case r.SlotUnusable():
			all = append(all, fmt.Errorf("database %s: its source cannot be read", r.Database))
		case ignoreHalt:
		case r.Progress.Is(flow.Stalled):
			all = append(all, fmt.Errorf("database %s is %s", r.Database, r.Progress.Name()))
		case r.Progress.Alarming():
			all = append(all, fmt.Errorf("database %s may be stalled", r.Database))
		case danger(r) != "":
			all = append(all, fmt.Errorf("database %s: %s", r.Database, danger(r)))
		}
	}
	return errors.Join(all...)
}

// danger returns what needs a person even if events move, or "".
func danger(r status.Report) string {
	switch {
	case r.Room.Critical():
		return "the slot is close to its limit"
	case r.Audit.Alarming():
		return "the audit has found unsent rows"
	}
	return ""
}

// urgency is 2 for a database that makes the command fail, 1 for another that needs attention, and otherwise 0.
func urgency(r status.Report) int {
	hasLetters := r.Undelivered != nil && r.Undelivered.DeadLetters > 0
	keepsRows := r.Running != nil && (r.Running.Pruned.Failed() || r.Running.Pruned.Remaining().Rows > 0)
	hasWarnings := len(r.Warnings) > 0 || r.FormerlyIgnored != nil || r.Room.Tight()
	switch {
	case statusError([]status.Report{r}, false) != nil:
		return 2
	case !r.Progress.Is(flow.Flowing), hasLetters, keepsRows, hasWarnings:
		return 1
	}
	return 0
}

// overall returns the verdicts of several databases in one line.
func overall(reports []status.Report) string {
	names := map[string][]string{}
	for _, r := range reports {
		verdict := r.Progress.Name()
		if danger(r) != "" && !r.Progress.Alarming() {
			verdict += " but in danger"
		}
		names[verdict] = append(names[verdict], r.Database)
	}
	var parts []string
	for _, verdict := range slices.Backward(slices.Sorted(maps.Keys(names))) {
		parts = append(parts, fmt.Sprintf("%d %s (%s)", len(names[verdict]), verdict, finding.Some(names[verdict])))
	}
	return fmt.Sprintf("%d databases: %s", len(reports), strings.Join(parts, ", "))
}

// printVerdict prints whether events move, and who moves them.
func printVerdict(w, effects io.Writer, r status.Report, errs *shownErrors) {
	verdict := errs.once(r.Progress.Sentence())
	if text := danger(r); text != "" {
		verdict += "; " + text
	}
	if r.Running != nil && r.Running.Pruned.Remaining().Rows > 0 {
		verdict += "; old rows remain"
	}
	if r.FormerlyIgnored != nil {
		verdict += "; earlier events may be left out"
	}
	printf(w, "%s: %s\n", r.Database, verdict)
	if r.Progress.Cure != "" {
		printf(w, "  next\t%s\n", r.Progress.Cure)
	}
	switch {
	case r.Behind == nil:
		printf(w, "  behind\tunknown\n")
	case r.AtMost:
		printf(w, "  behind\tat most %.1f seconds\n", *r.Behind)
	default:
		printf(w, "  behind\t%.1f seconds\n", *r.Behind)
	}
	for _, i := range r.Instances {
		printf(w, "  instance\t%s\n", i)
	}
	if r.Unlisted != "" {
		printf(effects, "  instances\tunknown: %s\n", errs.once(r.Unlisted))
	}
	for _, warning := range r.Warnings {
		printf(w, "  warning\t%s\n", warning)
	}
}

// isHealthy reports whether a leader publishes, and nothing needs an explanation.
func isHealthy(r status.Report) bool {
	leads := r.Running != nil && r.Running.Role == "leader"
	parksKeys := r.Undelivered != nil && r.Undelivered.ParkedKeys > 0
	return leads && urgency(r) == 0 && !parksKeys && r.HeldBackBy == nil && len(r.Errors) == 0
}

// printReports prints a table. If brief is true, it leaves out the details, which help only to find
// the cause of a problem, unless there is a problem and its cause is not known. While the broker is
// down, it also leaves out what has only failed because of that.
func printReports(out io.Writer, a *advisor, reports []status.Report, brief bool) error {
	table := tabwriter.NewWriter(out, 0, 4, 2, ' ', 0)
	if len(reports) > 1 {
		printf(table, "%s\n", overall(reports))
	}
	urgentFirst := func(a, b status.Report) int { return cmp.Compare(urgency(b), urgency(a)) }
	for _, r := range slices.SortedStableFunc(slices.Values(reports), urgentFirst) {
		w := a.text(table, r.Database)
		blamesBroker := r.Progress.Alarming() && r.Progress.Side == flow.Broker
		details := unless(brief && (isHealthy(r) || blamesBroker), w)
		effects := unless(brief && blamesBroker, w)
		errs := &shownErrors{} // for each database, so that its verdict can be read alone
		printVerdict(w, effects, r, errs)
		if s := r.Slot; s != nil {
			printf(details, "  slot\t%s\tactive %t, wal_status %s %s\n", s.Name, s.Active, s.WALStatus, s.InvalidationReason)
			if s.Holder != "" {
				printf(details, "  held by\t%s\n", s.Holder)
			}
			printf(details, "  confirmed_flush_lsn\t%s\t%s behind\n", s.ConfirmedFlushLSN, humanize.IBytes(uint64(s.ConfirmedLagBytes)))
			printf(unless(brief && isHealthy(r), w), "  restart_lsn\t%s\t%s of WAL kept\n", s.RestartLSN, humanize.IBytes(uint64(s.RestartLagBytes)))
		}
		if p := r.Polling; p != nil {
			printf(w, "  polling\t%s\tlease: %s\n", plural.Sprintf("%s {row waits|rows wait}", p.Waiting), cmp.Or(p.Holder, "free"))
			if p.HeldBack > 0 {
				printf(w, "  held back\t%s\tby progress.where\n", plural.Sprintf("%s row{|s}", p.HeldBack))
			}
			for _, warning := range p.Warnings {
				printf(w, "  warning\t%s\n", warning)
			}
		}
		printGuard(w, r)
		if r.Running != nil {
			printBridge(w, details, r, errs)
		}
		if r.Pause != nil {
			printf(w, "  pause\t%s\n", r.Pause)
		}
		for _, replay := range r.Replays {
			printf(w, "  replay\t%s%s\n", replay.Progress(), replay.Advice())
		}
		if u := r.Undelivered; u == nil {
			printf(effects, "  dead letters\tunknown\n")
		} else {
			printf(details, "  dead letters\t%s open\t%s\n", humanize.Comma(u.DeadLetters), plural.Sprintf("%d parked key{|s}", u.ParkedKeys))
		}
		if left := r.FormerlyIgnored; left != nil {
			printf(w, "  left out\t%s\n  next\t%s\n", left.Reason, left.Hint)
		}
		printUpkeep(w, details, effects, r)
		for _, l := range r.Leftovers {
			printf(w, "  leftover\t%s\n", l)
		}
		for _, e := range r.Errors {
			printError(w, "problem", errs.once(e))
		}
	}
	return table.Flush()
}

// unless returns w, or a writer that discards if omitted is true.
func unless(omitted bool, w io.Writer) io.Writer {
	if omitted {
		return io.Discard
	}
	return w
}

// printError prints a result of shownErrors.once, unless that says nothing new.
func printError(w io.Writer, label, text string) {
	if text != seeAbove {
		printf(w, "  %s\t%s\n", label, text)
	}
}

// printUpkeep prints the results of the options audit and keep.
func printUpkeep(w, details, effects io.Writer, r status.Report) {
	if r.Audit != nil {
		printf(w, "  audit\t%s\n", r.Audit)
		for _, line := range r.Audit.Details() {
			printf(w, "  \t%s\n", line)
		}
		if line := r.Audit.LastPass(); line != "" {
			printf(details, "  \t%s\n", line)
		}
	}
	if r.Audit.Alarming() {
		printf(w, "  next\t%s\n", audit.RepairHint)
	}
	if r.Running == nil || r.Running.Pruned == nil {
		return
	}
	pruned := r.Running.Pruned
	kept := pruned.Remaining()
	switch {
	case pruned.Failed():
		printf(effects, "  pruned\tfailed %s: %s\n", ago(pruned.Time), pruned.Error)
	case kept.Rows > 0:
		printf(w, "  pruned\t%s\n", plural.Sprintf("not all: %d {row that is|rows that are} older than keep remained %s", kept.Rows, ago(pruned.Time)))
	default:
		printf(w, "  pruned\t%s\n", ago(pruned.Time))
	}
	for _, rows := range kept.Reasons {
		printf(w, "  kept\t%s\n  next\t%s\n", rows, rows.Hint)
	}
}

// printBridge prints the figures of the instance that knows best.
func printBridge(w, details io.Writer, r status.Report, errs *shownErrors) {
	b := r.Running
	printf(details, "  bridge\t%s\trole %s, ready %t, %s\n", monitor.Name(b.State), b.Role, b.Ready, cmp.Or(r.Speaker, "at admin.listen"))
	if b.Concurrency != nil {
		for _, e := range b.Concurrency.Endpoints {
			printf(w, "  concurrency\t%d of at most %d, for %s\n", e.Limit, e.Configured, e.Endpoint)
		}
	}
	if k := b.BusyKey; k != nil {
		printf(w, "  busy key\tone key limits the speed: %d of its events wait; the first is %s, for topic %s", k.Events, k.EventID, k.Topic)
		if k.Hint != "" {
			printf(w, " (hint: %s)", k.Hint)
		}
		printf(w, "\n")
	}
	hint := monitor.HintBeside(b, r.Progress)
	switch {
	case b.Role == "leader" && b.Unanswered != "" && !strings.Contains(r.Progress.Reason, b.Unanswered):
		printf(w, "  reason\t%s\n", b.Unanswered)
	case b.State == monitor.Waiting && hint != "" && r.Progress.Cure != "": // the verdict has the next step
		printf(w, "  last error\t%s (hint: %s)\n", errs.once(b.LastError), hint)
		hint = ""
	case b.State == monitor.Waiting:
		printError(w, "last error", errs.once(b.LastError))
	}
	if hint != "" {
		printf(w, "  next\t%s\n", hint)
	}
	printf(w, "  published\t%s\n", eventCount(b.Events))
	if len(r.IgnoredTopics) > 0 {
		printf(w, "  ignored\t%s\tby ignore.topics: %s\n", eventCount(b.IgnoredEvents), config.DescribeIgnored(r.IgnoredTopics))
	}
	printf(details, "  in flight\t%s\t%s so far\n", eventCount(b.Inflight), plural.Sprintf("%d session{|s}", b.Sessions))
	if backlog := b.CatchUp.String(); backlog != "" {
		printf(w, "  backlog\t%s\n", backlog)
	}
	if c := b.CatchUp; c != nil && c.Hint != "" {
		printf(w, "  next\t%s\n", c.Hint)
	}
	printf(w, "  last event\t%s\n", ago(b.LastEvent))
	for _, ignored := range b.Ignored.All() {
		printf(w, "  warning\t%s (hint: %s)\n", ignored, ignored.Hint)
	}
	if b.Lost != "" {
		printf(w, "  last loss\t%s\n", b.Lost)
	}
	if b.Synchronous {
		printf(w, "  problem\t%s\n", monitor.SynchronousStandby)
	}
	if k := b.Retention; k != nil {
		printf(w, "  replay from\t%s\t%s of WAL kept by slot %s\n", k.From, humanize.IBytes(uint64(k.WAL)), k.Slot)
		if k.Problem != "" {
			printf(w, "  problem\t%s\n", k.Problem)
		}
	}
}

// printGuard prints what endangers the slot.
func printGuard(w io.Writer, r status.Report) {
	if r.Room != nil {
		printf(w, "  room\t%s\n", r.Room)
	}
	if t := r.HeldBackBy; t != nil {
		printf(w, "  held back by\t%s\n  next\t%s\n", t, t.Cure())
	}
	if r.Room.Tight() {
		printf(w, "  next\t%s\n", r.Room.Cure())
	}
}

func ago(t time.Time) string {
	if t.IsZero() {
		return "none yet"
	}
	return humanize.Time(t)
}
