package sequences

import (
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/servers"
)

// An option is a choice of the configuration, the tables or the servers.
type option string

const (
	exactlyOnce   option = "exactly_once"
	deadLetter    option = "dead_letter" // else on_poison is halt
	parkKeys      option = "park_keys"
	claimCheck    option = "claim_check"
	largeRecords  option = "large_records" // else max_record makes poison of big rows
	onlyTopicA    option = "allowed_topics"
	ignoresTopic  option = "ignore_topics"
	tenantHeader  option = "tenant_header" // from a column that is added for it
	pattern       option = "pattern"
	twoTenants    option = "two_tenants"
	idsPerTenant  option = "ids_per_tenant"
	orderColumn   option = "order_column"
	oldTimestamps option = "timestamp_column"
	commitTimes   option = "track_commit_timestamp"
	compacted     option = "compacted"
	twoPartitions option = "two_partitions"
	retain        option = "retain"
	noTombstones  option = "tombstones_never"
	noPositions   option = "no_position_header"
	catchUp       option = "catch_up"
	partitions    option = "partitioned_tables"
	progressWhere option = "progress_where"
	audited       option = "audit"
	keep          option = "keep"
	topicByValue  option = "topic_by_value" // the template is one column, and so matches every name
	postgres15    option = "postgres_15"
	updates       option = "updates" // the user updates rows, so the WAL needs order_column
)

type options map[option]bool

func (o options) String() string {
	return fmt.Sprint(slices.DeleteFunc(slices.Sorted(maps.Keys(o)), func(name option) bool { return !o[name] }))
}

func (o options) postgresVersion() string { return either(o[postgres15], "15", servers.NewestPostgres) }

// A row is what a service writes. Its kind is "", "null", "big", "no-key" or "illegal-topic".
type row struct{ topic, key, kind string }

func (r row) String() string { return strings.TrimSuffix(r.topic+"/"+r.key+":"+r.kind, ":") }

// A step is one thing that a person does. It makes sense after any other steps, or is skipped, so that a sequence can be shortened.
type step struct {
	index  int    // in the whole sequence of the seed
	verb   string // a variant may follow after a slash
	rows   []row
	option option // what configure or reload turns on or off
	pick   int    // chooses among the tables or dead letters that exist by then
}

// A plan is all that a seed decides.
type plan struct {
	seed           uint64
	broker, source string
	options        options
	steps          []step
}

type dice struct{ *rand.Rand }

func (d dice) chance(percent int) bool { return d.IntN(100) < percent }

func oneOf[T any](d dice, choices ...T) T { return choices[d.IntN(len(choices))] }

func newPlan(seed uint64, brokers, sources []string, migrates, audits bool) plan {
	d := dice{rand.New(rand.NewPCG(seed, 0))}
	p := plan{seed: seed, broker: brokers[d.Int()%len(brokers)], source: sources[d.Int()%len(sources)], options: options{}}
	if p.source == "poll" { // not by the dice: the seed must have the same steps if its way is named
		ways := slices.Sorted(maps.Keys(pollSources()))
		p.source = ways[seed%uint64(len(ways))]
	}
	percent := map[option]int{
		exactlyOnce: 35, deadLetter: 80, parkKeys: 50, claimCheck: 15, onlyTopicA: 25, pattern: 65, twoTenants: 50, idsPerTenant: 35,
		orderColumn: 50, oldTimestamps: 30, commitTimes: 30, compacted: 35, twoPartitions: 20, retain: 50, noTombstones: 15, noPositions: 15,
	}
	for _, name := range slices.Sorted(maps.Keys(percent)) {
		p.options[name] = d.chance(percent[name])
	}
	add := func(verbs ...string) {
		for _, verb := range verbs {
			p.steps = append(p.steps, d.step(len(p.steps), verb))
		}
	}
	add("write", "run")
	verbs, gap := d.verbs(p.options, migrates), false
	length, polls, switchAt := 10+d.IntN(10), p.source != "wal", -1
	if polls {
		verbs, switchAt = append(verbs, slices.Repeat([]string{"commit-late"}, 3)...), d.IntN(2*length) // half of the seeds switch
	}
	for i := range length {
		if i == switchAt {
			add("switch-to-wal")
			polls = false
		}
		verb := oneOf(d, verbs...)
		for !p.prepares(verb) || polls && slices.Contains(walVerbs, verb) && d.chance(75) {
			verb = oneOf(d, verbs...)
		}
		if gap && d.chance(70) { // little else works until it is recovered
			verb = oneOf(d, "write", "write", "write", "bad-row", either(p.prepares("rewrite"), "rewrite", "bad-row"),
				"recover", "recover", "recover", "recover", "run-recover", "accept-gap")
		}
		gap = !polls && (verb == "lose-slot" || verb == "unpublish" || verb == "partition") || gap && !strings.HasSuffix(verb, "recover") && verb != "accept-gap"
		add(verb)
	}
	add("recover", "resume", "reconcile", "clean-up")
	// These have dice of their own, so the other steps stay as they are.
	if migrates {
		p.addRewrites()
		p.addAttaches()
	}
	p.addRecreations()
	p.addHolds()
	p.addCatchUp()
	p.addAudits(audits)
	p.addOwnSteps()
	p.addReaders()
	p.addEdits()
	p.addDeletions()
	p.addNames()
	p.addMoves()
	return p
}

// place chooses where to insert a step: after the first run, and before the steps that end each plan.
func (p *plan) place(d dice) int { return 2 + d.IntN(len(p.steps)-5) }

func (p *plan) insert(at int, s step) {
	p.steps = slices.Insert(p.steps, at, s)
	for i := range p.steps {
		p.steps[i].index = i
	}
}

// pollsAt reports whether the plan polls before a step, unless a switch has failed.
func (p *plan) pollsAt(index int) bool {
	return p.source != "wal" && !slices.ContainsFunc(p.steps[:index], func(s step) bool { return strings.HasSuffix(s.verb, "switch-to-wal") })
}

// prepares reports whether the steps so far may give verb something to work on.
func (p plan) prepares(verb string) bool {
	need := map[string]string{"retry": "bad-row", "discard": "bad-row", "dlq-add": "bad-row", "rewrite": "discard", "resume": "pause"}[verb]
	return need == "" || slices.ContainsFunc(p.steps, func(s step) bool { return s.verb == need })
}

// verbs returns the verbs of one seed, each as often as its weight. A seed lacks some, so that the others meet more often.
func (d dice) verbs(o options, migrates bool) []string {
	weights := map[string]int{
		"bad-row": 5, "roll-back": 1, "run": 2, "stop": 1, "kill": 2, "lose-slot": 3, "unpublish": 2, "configure": 4, "add-tenant": 2,
		"replay-table": 2, "retry": 3, "discard": 4, "rewrite": 8, "reconcile": 1, "repair": 2, "prune": 2,
		"pause": 3, "resume": 5, "reload": 4,
	}
	if migrates {
		for _, verb := range migrations {
			weights[verb] = 1
		}
	}
	for verb, possible := range map[string]bool{"compact": o[compacted], "replay": o[retain], "dlq-add": !o[deadLetter]} {
		if possible {
			weights[verb] = 4
		}
	}
	verbs := slices.Repeat([]string{"write"}, 6)
	for _, verb := range slices.Sorted(maps.Keys(weights)) {
		if d.chance(80) {
			verbs = append(verbs, slices.Repeat([]string{verb}, weights[verb])...)
		}
	}
	return verbs
}

func (d dice) step(index int, verb string) step {
	s := step{index: index, verb: verb, pick: d.IntN(60)}
	add := func(n int, kinds ...string) {
		for range n {
			s.rows = append(s.rows, row{oneOf(d, "a", "a", "a", "a", "a", "b"), oneOf(d, "k", "k", "k", "l"), oneOf(d, kinds...)})
		}
	}
	switch verb, _, _ = strings.Cut(verb, "/"); verb {
	case "write", "roll-back", "kill", "commit-late", "pause", "rewrite-table", "attach", "hold-back", "join-table":
		add(1+d.IntN(3), "", "", "", "", "null")
	case "edit-limits", "edit-retain", "edit-refused", "edit-ignore", "edit-take-back":
		for range 1 + d.IntN(3) { // none of these rows halts the bridge
			s.rows = append(s.rows, row{"a", oneOf(d, "k", "k", "l"), oneOf(d, "", "", "", "null")})
		}
	case "backlog":
		add(3+d.IntN(4), "", "", "", "", "", "", "", "", "null", "big")
	case "move":
		add(1+d.IntN(4), "", "", "", "", "", "null", "big")
	case "add-reader":
		add(2+d.IntN(3), "", "", "", "", "null", "illegal-topic")
	case "bad-row":
		add(1, "big", "big", "big", "big", "no-key", "illegal-topic")
		add(d.IntN(2), "")
	case "unpublish", "add-tenant", "switch-to-wal":
		add(d.IntN(3), "", "", "", "", "null", "big")
	case "reload":
		add(1+d.IntN(3), "", "", "", "", "null")
		fallthrough
	case "configure":
		s.option = oneOf(d, largeRecords, largeRecords, largeRecords, claimCheck, claimCheck, tenantHeader, tenantHeader,
			onlyTopicA, deadLetter, parkKeys, exactlyOnce, orderColumn)
	}
	if slices.Contains(migrations, verb) {
		add(2, "", "", "", "null")
	}
	return s
}
