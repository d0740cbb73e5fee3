package daemon

import (
	"context"
	"fmt"
	"maps"
	"slices"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
)

func newPrimariesGauge(registry prometheus.Registerer) *prometheus.GaugeVec {
	return promauto.With(registry).NewGaugeVec(prometheus.GaugeOpts{
		Namespace: "walferry",
		Name:      "two_primaries",
		Help:      "1 if the hosts of the DSN lead to two primaries of one cluster. Each instance asks them every minute.",
	}, []string{"database"})
}

// hostWatch finds out where the hosts of each DSN lead now.
// Open connections do not show a failover while the old primary keeps running.
type hostWatch struct {
	gauge *prometheus.GaugeVec
	// members returns the present members.
	members func() []*member
	log     zerolog.Logger

	rounds int
	alarms map[string]bool // by database: the value of the gauge
}

// watched is an entry with its server.
type watched struct {
	name   string
	hosts  pg.Target
	choice *pg.Choice
}

// run looks at the hosts until ctx ends.
func (w *hostWatch) run(ctx context.Context) error {
	for wait.For(ctx, pg.LookEvery); ctx.Err() == nil; wait.For(ctx, pg.LookEvery) {
		w.look(ctx)
	}
	return nil
}

func (w *hostWatch) look(ctx context.Context) {
	w.rounds++
	groups := w.groups()
	found := wait.Each(groups, func(group []watched) []pg.Answers { return w.lookFor(ctx, group) })
	if ctx.Err() != nil {
		return
	}
	alarms := map[string]bool{}
	for i, group := range groups {
		for j, entry := range group {
			answers := entry.choice.Recall(found[i][j])
			w.follow(entry, answers)
			alarms[entry.name] = w.alarm(entry.name, answers)
		}
	}
	for name := range w.alarms {
		if _, isWatched := alarms[name]; !isWatched {
			w.gauge.DeleteLabelValues(name)
		}
	}
	w.alarms = alarms
}

// lookFor returns the answers for each entry of a group. They share one look while nothing changes.
// An entry checks a change with its own DSN, because a pooler may choose the server by database or role.
func (w *hostWatch) lookFor(ctx context.Context, group []watched) []pg.Answers {
	// The entries take turns, so that one whose login fails does not blind the others.
	looker := group[w.rounds%len(group)]
	shared := looker.hosts.Look(ctx)
	return wait.Each(group, func(entry watched) pg.Answers {
		changesServer := len(shared.Primaries()) > 0 && !shared.Confirm(entry.choice.Server())
		changesAlarm := (shared.TwoPrimaries() != nil) != w.alarms[entry.name]
		if entry.name != looker.name && (changesServer || changesAlarm) {
			return entry.hosts.Look(ctx)
		}
		return shared
	})
}

// groups returns the entries that can share a look. A pooler may have several clusters behind one address,
// also copies of one cluster.
func (w *hostWatch) groups() [][]watched {
	groups := map[string][]watched{}
	for _, m := range w.members() {
		hosts, err := m.presence.DB.PG.AllHosts()
		if err != nil { // the bridge reports it
			continue
		}
		choice := m.presence.DB.PG.Choice()
		own := choice.Server()
		if hidesTimeline := own.Primary && own.Timeline.ID == 0; hidesTimeline {
			continue
		}
		key := fmt.Sprint(pg.LookKey(hosts.ConnConfig), own.Timeline)
		groups[key] = append(groups[key], watched{m.db.Name, hosts, choice})
	}
	return slices.Collect(maps.Values(groups))
}

// follow makes an entry leave its server if the hosts have moved on.
func (w *hostWatch) follow(entry watched, found pg.Answers) {
	entry.choice.See(found)
	own := entry.choice.Server()
	if later, moved := found.MovedFrom(own); moved {
		w.log.Warn().Str("database", entry.name).Str("server", later.Name()).Uint32("timeline", later.Timeline.ID).
			Msg("leaving the old primary: no host leads there any more, and one leads to a later timeline")
		entry.choice.Leave(own.Timeline)
	}
}

// alarm sets the gauge of a database, and returns its value.
func (w *hostWatch) alarm(name string, found pg.Answers) bool {
	two := found.TwoPrimaries()
	_, hasBusyHost := found.Busy()
	mayHideOne := hasBusyHost || len(found.Primaries()) == 0
	switch {
	case two != nil:
		if !w.alarms[name] {
			w.log.Error().Str("database", name).Str("hint", two.Hint()).Msg(two.Error())
		}
		w.gauge.WithLabelValues(name).Set(1)
		return true
	case w.alarms[name] && mayHideOne:
		return true
	case w.alarms[name]:
		w.log.Info().Str("database", name).Msg("the DSN reaches only one primary again")
	}
	w.gauge.WithLabelValues(name).Set(0)
	return false
}
