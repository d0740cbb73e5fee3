package main

import (
	"encoding/json"
	"errors"
	"fmt"
	"io"
	"os"
	"path/filepath"
	"strconv"
	"strings"
	"text/tabwriter"
)

// table is what is printed, for people.
type table struct {
	title string
	rows  [][]string // the first one has the names of the columns
}

// report prints the tables and notes and writes all to a directory: JSON, Markdown and a plot.
func (h *harness) report(dir string) error {
	r := h.results
	tables := tablesOf(r)
	if err := errors.Join(printTables(h.out, tables), printNotes(h.out, r)); err != nil {
		return err
	}
	if err := os.MkdirAll(dir, 0o755); err != nil {
		return err
	}
	name := r.Time.Format("2006-01-02") + "-" + r.Commit
	if r.Quick {
		name += "-quick"
	}
	base := filepath.Join(dir, name)
	content, err := json.MarshalIndent(r, "", "  ")
	if err != nil {
		return err
	}
	if err := os.WriteFile(base+".json", append(content, '\n'), 0o644); err != nil {
		return err
	}
	plot := name + ".svg"
	if err := drawPlot(r, filepath.Join(dir, plot)); err != nil {
		h.say("%v", err)
		plot = ""
	}
	if err := os.WriteFile(base+".md", []byte(markdown(r, tables, plot)), 0o644); err != nil {
		return err
	}
	h.say("written to %s.md, .json and .svg", base)
	return nil
}

func tablesOf(r *Results) []table {
	all := summarizeDrains(r.Drains)
	drains := table{title: "Drains", rows: [][]string{{
		"backlog", "contestant", "runs", "events/s", "min–max", "max/min", "max/min of pg_recvlogical", "× limit", "µs CPU/event",
		"peak RSS MB", "walsender µs/event (user)", "its max/min", "broker CPU s",
	}}}
	costs := table{title: "Without events", rows: [][]string{{"what", "WAL MB", "runs", "elapsed s", "CPU s", "peak RSS MB"}}}
	for _, b := range r.Backlogs {
		for _, s := range all {
			switch {
			case s.backlog != b.Name:
			case s.events > 0:
				drains.rows = append(drains.rows, drainRow(all, s))
			default:
				costs.rows = append(costs.rows, []string{
					s.backlog, fmt.Sprint(b.WALBytes / 1e6), strconv.Itoa(s.runs), fmt.Sprintf("%.1f", s.seconds.median),
					fmt.Sprintf("%.2f", s.totalCPU.median), megabytes(s.peakRSS),
				})
			}
		}
	}
	tables := []table{
		drains, ratioTable(r), postgresTable(r.Drains), costs, latencyTable(r.Latencies), latencyRatioTable(r.Latencies), pollCostTable(r.PollCosts),
		auditTable(r.Audits), fanTable(r.Fans), workloadTable(r.Bursts), steadyTable(r.Steady), steadyRatioTable(r.Steady),
	}
	var filled []table
	for _, t := range tables {
		if len(t.rows) > 1 {
			filled = append(filled, t)
		}
	}
	return filled
}

func drainRow(all []summary, s summary) []string {
	tool, _ := find(all, s.backlog, recvlogical)
	sender := ""
	if s.sender.median > 0 {
		sender = fmt.Sprintf("%.2f (%.2f)", s.sender.median, s.senderUser)
	}
	return []string{
		s.backlog, s.contestant, strconv.Itoa(s.runs), thousands(s.rate.median), thousands(s.rate.least) + "–" + thousands(s.rate.most),
		s.rate.spread(), tool.rate.spread(), factor(s.rate.median, limit(all, s.backlog)),
		fmt.Sprintf("%.2f", s.cpu.median), megabytes(s.peakRSS), sender, s.sender.spread(), fmt.Sprintf("%.2f", s.broker),
	}
}

// latencyTable has the medians over the rounds.
func latencyTable(latencies []Latency) table {
	t := table{title: "Latency from COMMIT to a consumer, ms (medians of the rounds)", rows: [][]string{{
		"events/s", "", "contestant", "rounds", "p50", "p90", "p99", "p99.9", "max", "cores busy",
	}}}
	for _, l := range summarizeLatencies(latencies) {
		row := []string{strconv.Itoa(l.rate), conditions(l.latencyCase), l.contestant, strconv.Itoa(l.rounds)}
		for _, ms := range l.medians {
			row = append(row, fmt.Sprintf("%.2f", ms))
		}
		t.rows = append(t.rows, append(row, fmt.Sprintf("%.2f", l.cores)))
	}
	return t
}

func conditions(c latencyCase) string {
	if c.draining {
		return "while another database is drained"
	}
	return ""
}

func printTables(w io.Writer, tables []table) error {
	for _, t := range tables {
		out := tabwriter.NewWriter(w, 0, 0, 2, ' ', 0)
		text := "\n" + t.title + "\n\n"
		for _, row := range t.rows {
			text += strings.Join(row, "\t") + "\n"
		}
		_, err := io.WriteString(out, text)
		if err := errors.Join(err, out.Flush()); err != nil {
			return err
		}
	}
	return nil
}

func printNotes(w io.Writer, r *Results) error {
	text := "\n"
	for _, n := range r.Notes {
		text += "NOTE    " + n + "\n"
	}
	for _, f := range r.Failures {
		text += "FAILED  " + f + "\n"
	}
	_, err := io.WriteString(w, text+"\n")
	return err
}

// markdown is the report with everything in it but the single runs, which are in the JSON.
func markdown(r *Results, tables []table, plot string) string {
	var b strings.Builder
	fmt.Fprintf(&b, "# Benchmark of %s, commit %s\n\n", r.Time.Format("2006-01-02"), r.Commit)
	if r.Quick {
		b.WriteString("A quick run: small backlog, few rounds. Do not rely on its figures.\n\n")
	}
	if r.Base != "" {
		fmt.Fprintf(&b, "The contestant `base` is walferry as of commit %s.\n\n", r.Base)
	}
	if r.BaseBinary != "" {
		fmt.Fprintf(&b, "The contestant `base` is the binary %s.\n\n", r.BaseBinary)
	}
	b.WriteString(describeMachine(r.Machine) + ".\n\n" + method + "\n")
	if len(r.Steady) > 0 {
		b.WriteString("\n" + steadyMethod + "\n")
	}
	for _, t := range tables {
		fmt.Fprintf(&b, "\n## %s\n\n", t.title)
		for i, row := range t.rows {
			b.WriteString("| " + strings.Join(row, " | ") + " |\n")
			if i == 0 {
				b.WriteString(strings.Repeat("|---", len(row)) + "|\n")
			}
		}
	}
	for _, list := range []struct {
		title string
		items []string
	}{{"Notes", r.Notes}, {"Failed", r.Failures}} {
		if len(list.items) > 0 {
			fmt.Fprintf(&b, "\n## %s\n\n- %s\n", list.title, strings.Join(list.items, "\n- "))
		}
	}
	if plot != "" {
		fmt.Fprintf(&b, "\n![throughput and latency](%s)\n", plot)
	}
	return b.String()
}

// method says how the numbers came about.
const method = "Postgres, Kafka and the contestant share the machine. Each contestant is a process of its own, timed from its start to its exit; " +
	"its CPU is user and system time, its peak RSS the kernel's VmHWM. Each backlog has its own Postgres, and each drain a copy of its slot. " +
	"The backlogs jsonb, json, messages, compact, compact10 and jsonb10 hold the same events, and are drained in the same rounds. " +
	"The last two have ten events in each transaction. In the others, half of the events are alone and half in transactions of 100. " +
	"The limit is the best run of the coalescing reader, which reads as walferry does, to nowhere. `produce` only publishes. " +
	"Debezium's rate counts from the first record in the topic, without the start of its JVM; its CPU and memory are of the whole run. " +
	"A contestant whose name begins with nats, rabbitmq, webhook, sqs or sns publishes there. The time of one that ends in _away includes 5 s with a frozen broker. " +
	"The contestants of poll, held and status are timed until the broker has the last event, and the last row is marked. " +
	"loop and watermill get a twentieth of the events, and their rate counts from the first record. " +
	"Topics that do not hold exactly the events of the backlog fail the run."

// thousands prints a rate or a count in groups of three digits.
func thousands(n float64) string {
	digits := strconv.FormatInt(int64(n+0.5), 10)
	for i := len(digits) - 3; i > 0; i -= 3 {
		digits = digits[:i] + "," + digits[i:]
	}
	return digits
}

func megabytes(n int64) string { return fmt.Sprintf("%.1f", float64(n)/1e6) }

func factor(a, b float64) string {
	if b == 0 {
		return ""
	}
	return fmt.Sprintf("%.2f", a/b)
}
