package admin

import (
	"cmp"
	"fmt"
	"slices"

	dto "github.com/prometheus/client_model/go"

	"github.com/walferry/walferry/internal/lib/tally"
)

// topic is a row of the page's table of topics.
type topic struct {
	Name   string
	Events int64 // since the start of the process
}

// topicsShown is how many topics of a database get a row of their own.
const topicsShown = 10

// topicsOf returns the busiest topics of each database. It takes them from the metrics, so the bridge counts events only once.
func topicsOf(families []*dto.MetricFamily) map[string][]topic {
	all := map[string][]topic{}
	for _, family := range families {
		if family.GetName() != "walferry_events_published_total" {
			continue
		}
		for _, m := range family.GetMetric() {
			labels := map[string]string{}
			for _, l := range m.GetLabel() {
				labels[l.GetName()] = l.GetValue()
			}
			all[labels["database"]] = append(all[labels["database"]], topic{labels["topic"], int64(m.GetCounter().GetValue())})
		}
	}
	for database, topics := range all {
		all[database] = busiest(topics)
	}
	return all
}

// busiest returns the first topicsShown topics, and one row for the rest.
func busiest(topics []topic) []topic {
	var rest topic
	if i := slices.IndexFunc(topics, func(t topic) bool { return t.Name == tally.Others }); i >= 0 {
		rest = topics[i]
		topics = slices.Delete(topics, i, i+1)
	}
	slices.SortFunc(topics, func(a, b topic) int { return cmp.Or(cmp.Compare(b.Events, a.Events), cmp.Compare(a.Name, b.Name)) })
	if rest.Name == "" && len(topics) <= topicsShown+1 {
		return topics
	}
	shown := min(len(topics), topicsShown)
	rest.Name = cmp.Or(rest.Name, fmt.Sprintf("%d more topics", len(topics)-shown))
	for _, t := range topics[shown:] {
		rest.Events += t.Events
	}
	return append(topics[:shown], rest)
}
