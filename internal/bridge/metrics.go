package bridge

import (
	"sync"

	"github.com/prometheus/client_golang/prometheus"
	"github.com/prometheus/client_golang/prometheus/promauto"

	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/health/monitor"
)

// Metrics are the metrics of all bridges of a process. Gauges are not stored: they are read from each Status when Prometheus asks.
type Metrics struct {
	published, bytes            *prometheus.CounterVec
	publishLatency, commitToAck *prometheus.HistogramVec
	restarts, broken            *prometheus.CounterVec
	ignoredMessages, skipped    *prometheus.CounterVec
	deadLetters, lost, updated  *prometheus.CounterVec
	ignoredRows, changedRows    *prometheus.CounterVec
	outcomes, statuses          *prometheus.CounterVec
	ignoredEvents               *prometheus.CounterVec

	vectors []*prometheus.MetricVec // all of the above
	topics  topicLabels

	mu      sync.Mutex
	bridges map[string]*Bridge // by database
}

// NewMetrics registers the metrics with reg.
func NewMetrics(reg prometheus.Registerer, version, commit string) *Metrics {
	register := promauto.With(reg)
	var vectors []*prometheus.MetricVec
	counter := func(name, help string, labels ...string) *prometheus.CounterVec {
		v := register.NewCounterVec(prometheus.CounterOpts{Namespace: "walferry", Name: name, Help: help}, labels)
		vectors = append(vectors, v.MetricVec)
		return v
	}
	histogram := func(name, help string) *prometheus.HistogramVec {
		buckets := prometheus.ExponentialBuckets(0.0005, 2, 18) // 0.5 ms to 65 s
		v := register.NewHistogramVec(prometheus.HistogramOpts{Namespace: "walferry", Name: name, Help: help, Buckets: buckets}, []string{"database"})
		vectors = append(vectors, v.MetricVec)
		return v
	}
	register.NewGauge(prometheus.GaugeOpts{
		Namespace: "walferry", Name: "build_info", Help: "Always 1. The labels identify the build.", ConstLabels: prometheus.Labels{"version": version, "commit": commit},
	}).Set(1)
	m := &Metrics{
		bridges:         map[string]*Bridge{},
		topics:          topicLabels{byDatabase: map[string]map[string]bool{}},
		published:       counter("events_published_total", "Events that the brokers acknowledged.", "database", "topic"),
		bytes:           counter("published_bytes_total", "Bytes of keys, values and headers that the brokers acknowledged.", "database", "topic"),
		publishLatency:  histogram("publish_latency_seconds", "Time from handing an event to the broker's client until its acknowledgement."),
		commitToAck:     histogram("commit_to_ack_seconds", "Time from the commit, by Postgres' clock, until the transaction's last event is acknowledged."),
		restarts:        counter("session_restarts_total", "Sessions that ended with an error, by its class.", "database", "class"),
		broken:          counter("sessions_broken_total", "Sessions that had begun to publish, and ended with an error. Failed attempts to connect do not count.", "database", "class"),
		skipped:         counter("events_skipped_total", "Events that Postgres sent again although they were published. This is normal after a restart.", "database"),
		deadLetters:     counter("dead_letters_total", "Events that became dead letters. After a crash, one may be counted again.", "database"),
		lost:            counter("lost_offsets_total", "Offsets of partitions that the brokers had acknowledged and do not have any more.", "database"),
		updated:         counter("updates_ignored_total", "Updates that changed a published column of an outbox row, if the publication sends updates.", "database"),
		ignoredRows:     counter("rows_ignored_total", "New polled rows that are neither pending nor marked by walferry; a sample under load.", "database"),
		changedRows:     counter("rows_changed_by_others_total", "Polled rows that another writer changed before walferry marked them.", "database"),
		outcomes:        counter("endpoint_attempts_total", "Attempts to send an event to a webhook or a queue, by their outcome.", "database", "endpoint", "outcome"),
		statuses:        counter("endpoint_errors_total", "Attempts that a webhook or a queue answered with an error, by its status or code.", "database", "endpoint", "status"),
		ignoredEvents:   counter("events_ignored_total", "Events whose topic matches ignore.topics. After a crash, one may be counted again.", "database"),
		ignoredMessages: counter("messages_ignored_total", "Logical messages that look like events, but are not transactional or have a prefix that is not configured.", "database"),
	}
	m.vectors = vectors
	reg.MustRegister(m)
	return m
}

// add registers bridge b with m. It initializes b's counters to 0, because an alert with increase() ignores the first value of a new counter.
func (m *Metrics) add(b *Bridge) {
	m.mu.Lock()
	defer m.mu.Unlock()
	name := b.options.Database.Name
	m.bridges[name], b.metrics = b, m
	for _, class := range []Class{Retry, Poison, Fatal, Lost, Gap} {
		m.restarts.WithLabelValues(name, string(class))
		m.broken.WithLabelValues(name, string(class))
	}
	if b.options.Database.Polls() {
		m.ignoredRows.WithLabelValues(name)
		m.changedRows.WithLabelValues(name)
	}
	b.monitor.Counters = monitor.Counters{
		Skipped: m.skipped.WithLabelValues(name), IgnoredMessages: m.ignoredMessages.WithLabelValues(name), DeadLetters: m.deadLetters.WithLabelValues(name),
		Updated: m.updated.WithLabelValues(name), Lost: m.lost.WithLabelValues(name), CommitToAck: m.commitToAck.WithLabelValues(name),
		Observer: b.observer,
		Outcomes: func(endpoint string, outcomes []string) func(outcome, status string) {
			return m.endpoint(name, endpoint, outcomes)
		},
		IgnoredEvents: m.ignoredEvents.WithLabelValues(name),
		Rows: func() (ignored, changed prometheus.Counter) {
			return m.ignoredRows.WithLabelValues(name), m.changedRows.WithLabelValues(name)
		},
	}
}

// endpoint returns the function that counts the attempts at an endpoint.
func (m *Metrics) endpoint(database, endpoint string, outcomes []string) func(outcome, status string) {
	counters := map[string]prometheus.Counter{}
	for _, outcome := range outcomes {
		counters[outcome] = m.outcomes.WithLabelValues(database, endpoint, outcome)
	}
	return func(outcome, status string) {
		counters[outcome].Inc()
		if status != "" {
			m.statuses.WithLabelValues(database, endpoint, status).Inc()
		}
	}
}

// gauges lists the descriptors of all gauges, for Metrics.Describe.
var gauges []*prometheus.Desc

// gauge creates a gauge descriptor with the label "database" and an optional extra label, and appends it to gauges.
func gauge(name, help string, label ...string) *prometheus.Desc {
	d := prometheus.NewDesc("walferry_"+name, help, append([]string{"database"}, label...), nil)
	gauges = append(gauges, d)
	return d
}

var (
	stateGauge         = gauge("state", "1 for the bridge's present state.", "state")
	inflightGauge      = gauge("inflight_events", "Events that are not acknowledged yet.")
	concurrencyGauge   = gauge("endpoint_concurrency_limit", "Parallel requests that a webhook or a queue may get at present. Only the leader reports it.", "endpoint")
	behindGauge        = gauge("seconds_behind", "How long the oldest unacknowledged event has waited, or 0. Only the leader reports it.")
	overdueGauge       = gauge("checks_overdue", "1 while slot and publication could not be checked for a minute: a gap would go unnoticed.")
	restartLagGauge    = gauge("slot_restart_lag_bytes", "WAL that Postgres keeps on disk for the slot.")
	confirmedLagGauge  = gauge("slot_confirmed_lag_bytes", "WAL that walferry has not confirmed yet.")
	walStatusGauge     = gauge("slot_wal_status", "1 for the slot's present wal_status.", "status")
	standbyGauge       = gauge("waits_for_standby", "1 while events wait for a standby server of synchronous_standby_names or synchronized_standby_slots.")
	synchronousGauge   = gauge("synchronous_standby", "1 while synchronous_standby_names names walferry, so that a COMMIT may wait for the broker.")
	openLettersGauge   = gauge("dead_letters_open", "Dead letters that are neither published nor discarded, including parked events.")
	parkedKeysGauge    = gauge("parked_keys", "Keys whose events wait for a dead letter.")
	lostWALGauge       = gauge("lost_wal_ranges", "Ranges of WAL with published events that a promotion has discarded. Each counts for a day after it was found.")
	checkpointGauge    = gauge("checkpoint_timestamp_seconds", "When the last checkpoint was written, Unix time.")
	retentionGauge     = gauge("retention_slot_up", "1 if the retention slot is healthy, 0 if it needs attention.")
	retentionWALGauge  = gauge("retention_slot_wal_bytes", "WAL that Postgres keeps on disk for replays.")
	retentionAgeGauge  = gauge("retention_slot_catalog_transactions", "Age of the retention slot's catalog_xmin in transactions. It holds back VACUUM of the catalog.")
	retentionFromGauge = gauge("retention_slot_from_timestamp_seconds", "Approximate Unix time of the oldest event that can be replayed.")
)

// Describe implements prometheus.Collector.
func (m *Metrics) Describe(to chan<- *prometheus.Desc) {
	for _, g := range gauges {
		to <- g
	}
}

// Collect implements prometheus.Collector. It omits gauges whose current value is unknown, because a stale value would mislead.
func (m *Metrics) Collect(to chan<- prometheus.Metric) {
	m.mu.Lock()
	defer m.mu.Unlock()
	for _, b := range m.bridges {
		s := b.Status()
		set := func(gauge *prometheus.Desc, value float64, label ...string) {
			to <- prometheus.MustNewConstMetric(gauge, prometheus.GaugeValue, value, append([]string{s.Database}, label...)...)
		}
		for _, state := range monitor.States {
			set(stateGauge, oneIf(s.State == state), string(state))
		}
		if s.State == monitor.Streaming || s.State == monitor.Blocked || s.State == monitor.Draining {
			set(inflightGauge, float64(s.Inflight))
			set(behindGauge, s.Behind)
			set(overdueGauge, oneIf(!s.UncheckedSince.IsZero()))
		}
		if s.WALStatus != "" {
			set(restartLagGauge, float64(s.RestartLag))
			set(confirmedLagGauge, float64(s.ConfirmedLag))
			stalledByStandby := s.Progress != nil && s.Progress.Side == flow.Standby
			set(standbyGauge, oneIf(s.WaitsFor == "standby" || stalledByStandby))
			set(synchronousGauge, oneIf(s.Synchronous))
			for _, status := range []string{"reserved", "extended", "unreserved", "lost"} {
				set(walStatusGauge, oneIf(s.WALStatus == status), status)
			}
		}
		if s.Concurrency != nil {
			for _, e := range s.Concurrency.Endpoints {
				set(concurrencyGauge, float64(e.Limit), e.Endpoint)
			}
		}
		collectGuard(&s, set)
		collectCatchUp(s.CatchUp, set)
		collectAudit(s.Audit, set)
		if u := s.Undelivered; u != nil {
			set(openLettersGauge, float64(u.DeadLetters))
			set(parkedKeysGauge, float64(u.ParkedKeys))
		}
		if stored := s.Local.Stored; stored != nil && !s.Polls {
			set(lostWALGauge, float64(len(stored.LostWAL.Recent())))
		}
		if at := b.monitor.Record().Checkpointed; !at.IsZero() {
			set(checkpointGauge, float64(at.Unix()))
		}
		if r := s.Retention; r != nil {
			set(retentionGauge, oneIf(r.Problem == ""))
			if r.From != "" { // From is empty if the retention slot could not be read
				set(retentionWALGauge, float64(r.WAL))
				set(retentionAgeGauge, float64(r.CatalogAge))
			}
			if !r.FromTime.IsZero() {
				set(retentionFromGauge, float64(r.FromTime.Unix()))
			}
		}
	}
}

func oneIf(b bool) float64 {
	if b {
		return 1
	}
	return 0
}

// Remove deletes all series of a database whose bridge has ended.
func (m *Metrics) Remove(database string) {
	m.mu.Lock()
	defer m.mu.Unlock()
	delete(m.bridges, database)
	m.topics.remove(database)
	for _, vector := range m.vectors {
		vector.DeletePartialMatch(prometheus.Labels{"database": database})
	}
}
