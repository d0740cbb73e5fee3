//go:build prometheus

package oncall

import (
	"flag"
	"fmt"
	"maps"
	"regexp"
	"slices"
	"strings"
	"sync"
	"testing"
	"time"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/testkit/servers"
	"github.com/walferry/walferry/internal/testkit/site"
)

var healthyFor = flag.Duration("healthy", 10*time.Minute, "for how long the healthy deployments of the drills must raise no alert")

var chosenDrills = flag.String("drills", "", "run only the drills whose names match this `regexp`")

// What the drills promise, from the moment of the fault.
const (
	namedWithin = time.Minute
	firesWithin = 3 * time.Minute
)

// drill is a deployment that is a job of a Prometheus.
type drill struct {
	*scene
	monitor *servers.Monitor
	job     string
	began   time.Time // when the fault began
}

// A script is one drill. It gets its deployments from deploy.
type script func(t *testing.T, deploy func(options) *drill)

// TestDrills runs all deployments at once, with one Prometheus.
func TestDrills(t *testing.T) {
	m := startMonitor(t, 15*time.Second)
	var all sync.WaitGroup
	defer all.Wait()
	drills := map[string]script{
		"dead-letter": deadLetter, "frozen-walsender": frozenWalsender, "filling-slot": fillingSlot, "killed": killed, "polling": stalledPolling,
		"frozen-leader": frozenLeader, "idle": idle, "busy": busy, "large-transaction-14": largeTransaction("14"), "large-transaction-18": largeTransaction("18"),
	}
	drills["maintenance"] = func(t *testing.T, _ func(options) *drill) { maintenance(t, m) }
	for name, start := range drilled {
		drills["broker-"+name] = func(t *testing.T, deploy func(options) *drill) {
			b := start(t)
			badRow(b.deploy(deploy))
			frozenBroker(b.deploy(deploy), b)
		}
	}
	names := slices.Sorted(maps.Keys(drills))
	maps.DeleteFunc(drills, func(name string, _ script) bool { return !regexp.MustCompile(*chosenDrills).MatchString(name) })
	if len(drills) == 0 {
		t.Fatalf("%q matches none of %s", *chosenDrills, names)
	}
	for name, run := range drills {
		all.Go(func() { // t.Parallel would run only as many as there are cores
			t.Run(name, func(t *testing.T) {
				jobs := 0
				run(t, func(o options) *drill {
					jobs++
					return &drill{scene: newScene(t, o), monitor: m, job: fmt.Sprintf("walferry-%s-%d", name, jobs)}
				})
			})
		})
	}
}

// start starts two instances, of which the first leads, and waits until Prometheus has scraped each.
func (d *drill) start() (all []*site.Process) {
	d.T.Helper()
	all = append(all, d.lead(), d.Run())
	all[1].AwaitState("standby")
	for _, p := range all {
		d.Check(d.monitor.Scrape(d.job, p.Admin))
	}
	site.Await(d.T, "the first scrapes", func() error {
		if up, err := d.monitor.Query(d.T.Context(), fmt.Sprintf("up{job=%q} == 1", d.job)); len(up) != len(all) {
			return fmt.Errorf("got %v, %v", up, err) //nolint:errorlint // err may be nil
		}
		return nil
	})
	d.began = time.Now()
	return all
}

// took logs the time since the fault, which must be within the limit.
func (d *drill) took(what string, limit time.Duration) {
	d.T.Helper()
	took := time.Since(d.began).Round(time.Second)
	d.T.Logf("%s after %s", what, took)
	if took > limit {
		d.T.Errorf("that is later than %s", limit)
	}
}

// names waits until the page of p has all parts.
func (d *drill) names(p *site.Process, what string, parts ...string) {
	d.T.Helper()
	awaitText(d.T, p, "/", parts...)
	d.took("the page names "+what, namedWithin)
}

// agree waits until status and doctor give one cause from everywhere. They must advise to end the backend with this pid, or none if it is 0.
func (d *drill) agree(all []*site.Process, cause string, pid int) {
	d.T.Helper()
	for _, said := range d.AwaitCause(cause, all...) {
		if pid == 0 && strings.Contains(said, "pg_terminate_backend") || pid != 0 && !strings.Contains(said, fmt.Sprintf("pg_terminate_backend(%d)", pid)) {
			d.T.Errorf("got wrong advice about backends, want pid %d:\n%s", pid, said)
		}
	}
	d.T.Logf("status and doctor say %q from everywhere", cause)
}

// everywhere runs a command beside each instance, and where no admin server answers.
func (d *drill) everywhere(all []*site.Process, code int, line string, parts ...string) {
	d.T.Helper()
	d.Do(code, line, parts...)
	for _, p := range all {
		d.ask(p, code, line, parts...)
	}
}

// firing returns the descriptions of the deployment's firing alerts, by name.
func (d *drill) firing() map[string]string {
	d.T.Helper()
	alerts, err := d.monitor.Alerts(d.T.Context())
	d.Check(err)
	found := map[string]string{}
	for _, a := range alerts {
		text := a.Annotations["summary"] + ". " + a.Annotations["description"]
		if a.Labels["job"] == d.job && a.State == "firing" {
			found[a.Labels["alertname"]] = text
			if strings.Contains(text, "error expanding") {
				d.T.Errorf("%s: %s", a.Labels["alertname"], text)
			}
		}
	}
	return found
}

// fires waits until an alert fires.
func (d *drill) fires(alert string, limit time.Duration) {
	d.T.Helper()
	for ; d.firing()[alert] == ""; <-time.After(time.Second) {
		if time.Since(d.began) > firesWithin {
			d.T.Fatalf("%s does not fire, only %v", alert, d.firing())
		}
	}
	d.took(fmt.Sprintf("%s fires (%s)", alert, d.firing()[alert]), limit)
}

// ends waits until an alert does not fire any more.
func (d *drill) ends(alert string) {
	d.T.Helper()
	site.Await(d.T, "the end of "+alert, func() error {
		if text := d.firing()[alert]; text != "" {
			return fmt.Errorf("it says %s", text)
		}
		return nil
	})
}

func badRow(d *drill) {
	all := d.start()
	p := all[0]
	d.write("order\titem")
	d.names(p, "the bad row", "Halted until somebody acts", "<code>walferry dlq add --database shop ", "the event with id")
	d.fires("WalferryHalted", time.Minute)
	d.agree(all, "halted: event "+strings.TrimPrefix(position(d.T, p), "POSITION="), 0)
	d.follow("WalferryHalted", p, position(d.T, p))
	d.ends("WalferryHalted")
	all[1].Stop()
	p.Stop()
}

func deadLetter(_ *testing.T, deploy func(options) *drill) {
	d := deploy(options{table: "on_poison: dead_letter"})
	all := d.start()
	p := all[0]
	d.write("order\titem")
	d.names(p, "the dead letter", "1 open", "walferry dlq retry")
	d.fires("WalferryDeadLetters", firesWithin)
	d.everywhere(all, 0, "status", "shop: flowing", "1 open")
	d.everywhere(all, 1, "doctor", "walferry dlq retry")
}

func frozenBroker(d *drill, b broker) {
	all := d.start()
	thaw := d.freeze(b.pid)
	d.write("order")
	var witness *site.Process // if sessions fail, the instances take turns
	site.Await(d.T, "the side", func() error {
		var got []flow.Judgement
		for _, witness = range all {
			if p := statusOf(witness).Progress; p != nil {
				got = append(got, *p)
				if p.Side == flow.Broker || p.Side == flow.Store && b.keepsState {
					return nil
				}
			}
		}
		return fmt.Errorf("got %+v", got)
	})
	d.names(witness, "the broker", `class="bad"`, "What to do: ") // the hint of a failed session, or else the general one
	for _, p := range all {
		d.names(p, "the stall", `class="bad"`, "Stalled: events wait")
	}
	d.fires("WalferryStalled", firesWithin)
	d.agree(all, " cannot be reached: ", 0)
	if !b.keepsState && strings.Contains(d.Said(), `"side":"store"`) {
		d.T.Error("walferry has blamed the store, which is healthy")
	}
	thaw()
	d.ends("WalferryStalled")
	b.check(d)
}

func frozenWalsender(t *testing.T, deploy func(options) *drill) {
	d := deploy(options{})
	all := d.start()
	pid := d.walsender()
	d.freeze(pid)
	d.write("order")
	cure := fmt.Sprintf("SELECT pg_catalog.pg_terminate_backend(%d)", pid)
	d.names(all[0], "the walsender", `class="bad"`, "sends nothing", cure)
	d.names(all[1], "the stall, on the standby", `class="bad"`, cure)
	d.Do(1, "status", "stalled by", cure) // as on a host without walferry
	d.Do(1, "doctor", cure+";")
	d.fires("WalferryStalled", firesWithin)

	all[0].AwaitState("standby") // its session has given up
	all[0].AwaitOutput(`"side":"old_walsender"`)
	d.agree(all, fmt.Sprintf("pid %d, hangs and still holds the slot", pid), pid)
	for i, want := range []int{503, 200} { // the walsender is not the standby's
		ready, _ := all[i].Get("/readyz")
		if alive, _ := all[i].Get("/healthz"); ready != want || alive != 200 {
			t.Errorf("instance %d: /readyz is %d and /healthz %d, want %d and 200", i, ready, alive, want)
		}
	}
	d.follow("WalferryStalled", all[0], fmt.Sprint("PID=", pid))
	d.ends("WalferryStalled")
	d.Do(0, "reconcile")
}

// frozenLeader keeps Postgres from ending the leader's connection, as it would after a minute.
func frozenLeader(t *testing.T, deploy func(options) *drill) {
	d := deploy(options{})
	d.Check(d.pg.SetConf(t.Context(), map[string]string{"wal_sender_timeout": "1h"}))
	all := d.start()
	d.AwaitDo(0, "status", ": leader, admin")
	d.freeze(all[0].PID())
	d.write("order")
	d.fires("WalferryStalled", firesWithin)
	d.agree(all, fmt.Sprint("the instance that holds the source, pid ", all[0].PID()), 0)
	all[0].Kill()
	d.ends("WalferryStalled")
	d.Do(0, "reconcile")
}

func fillingSlot(t *testing.T, deploy func(options) *drill) {
	d := deploy(options{})
	all := d.start()
	p := all[0]
	_, pid := d.begin()
	d.fill(57)
	d.names(p, "the slot at 89 %", "The slot is close to its limit", "89 % of the limit")
	d.names(p, "the transaction", "the transaction of pid "+pid, "report", "open for")
	d.fires("WalferrySlotFilling", firesWithin)
	d.fires("WalferrySlotHeldBack", firesWithin)
	for _, command := range []string{"status", "doctor"} {
		d.everywhere(all, 1, command, "the transaction of pid "+pid, "max_slot_wal_keep_size")
	}
	if got := d.Query("SELECT wal_status FROM pg_replication_slots WHERE slot_name = $1", d.Name); got != "reserved" {
		t.Errorf("the alerts came when wal_status was %s", got)
	}

	d.began = time.Now()
	d.lose()
	p.AwaitOutput(`"class":"slot_lost"`)
	d.took("the log names the lost slot", namedWithin)
	p.Exit(66)
	all[1].Exit(66)
	d.took("the process has ended with 66", firesWithin)
	d.fires("WalferrySlotLost", firesWithin)
	d.fires("WalferryDatabaseGone", firesWithin)
	if d.firing()["WalferrySlotLost"] == "" {
		t.Error("WalferrySlotLost has ended with its process")
	}
	d.AwaitCause(" is lost")
	d.Exec("SELECT pg_terminate_backend(" + pid + ")")
	d.follow("WalferrySlotLost", p)
	d.start()
	d.ends("WalferrySlotLost")
	d.Do(0, "reconcile")
}

func killed(_ *testing.T, deploy func(options) *drill) {
	d := deploy(options{})
	for _, p := range slices.Backward(d.start()) {
		p.Kill()
	}
	d.write("order")
	d.Do(0, "status", "unknown", "no walferry read")
	d.fires("WalferryDatabaseGone", firesWithin)
	d.fires("WalferryDown", firesWithin)
	d.agree(nil, "no walferry reads the slot, and its checkpoint is", 0)
}

func stalledPolling(t *testing.T, deploy func(options) *drill) {
	d := deploy(options{polls: true})
	all := d.start()
	d.Load(site.InsertOutbox, 20)
	if seen := d.staysHealthy(time.Minute, all); seen[flow.Unknown] > seen[flow.Flowing]/4 {
		t.Error("an instance does not see the rows move")
	}
	d.began = time.Now()
	_, err := d.Connect().Exec(t.Context(), "BEGIN; SELECT FROM walferry_poll.pollers FOR UPDATE") // no progress can be stored
	d.Check(err)
	for _, p := range all {
		d.names(p, "the rows that wait", `class="bad"`, "Stalled: events wait")
	}
	d.fires("WalferryStalled", firesWithin)
	d.agree(all, "no session polls", 0)
	if _, metrics := all[0].Get("/metrics"); strings.Contains(metrics, "\nwalferry_slot_") {
		t.Error("polling has metrics of a slot")
	}
}

// staysHealthy fails if an alert fires or an instance sees a stall. It returns how often it has seen each verdict.
func (d *drill) staysHealthy(duration time.Duration, all []*site.Process) map[flow.Verdict]int {
	d.T.Helper()
	seen := map[flow.Verdict]int{}
	for end := time.Now().Add(duration); time.Now().Before(end); <-time.After(3 * time.Second) {
		if firing := d.firing(); len(firing) > 0 {
			d.T.Fatalf("false alarm: %v", firing)
		}
		for _, p := range all {
			s := statusOf(p)
			if s.Progress == nil || s.Progress.Is(flow.Stalled) {
				d.T.Fatalf("false alarm: %+v, %+v", s, s.Progress)
			}
			seen[s.Progress.Verdict]++
		}
	}
	d.T.Logf("%s: no alert in %s; verdicts %v", d.job, duration, seen)
	if seen[flow.Flowing] == 0 {
		d.T.Error("no instance has seen events move")
	}
	return seen
}

func idle(_ *testing.T, deploy func(options) *drill) {
	d := deploy(options{})
	d.staysHealthy(*healthyFor, d.start())
}

// busy has a database under load, and beside it one without events, whose checkpoints make WAL themselves.
func busy(t *testing.T, deploy func(options) *drill) {
	d := deploy(options{})
	quiet := deploy(options{pg: d.pg, stateInPostgres: true})
	d.Load(site.InsertOutbox, 40)
	all, others := d.start(), quiet.start()
	var both sync.WaitGroup
	defer both.Wait()
	both.Go(func() {
		t.Run("another database", func(t *testing.T) {
			quiet.T = t
			quiet.staysHealthy(*healthyFor, others)
		})
	})
	d.staysHealthy(*healthyFor, all)
}
