package bridge

import (
	"github.com/prometheus/client_golang/prometheus"

	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/state"
)

var (
	auditedGauge    = gauge("audit_timestamp_seconds", "When the latest audit began, Unix time; 0 before the first.")
	verifiedGauge   = gauge("audit_verified_timestamp_seconds", "Unix time up to which the outbox rows are verified.")
	unsentGauge     = gauge("audit_unsent_rows", "Minimum number of outbox rows that the bridge has passed without sending them.")
	unknownGauge    = gauge("audit_unknown_rows", "Rows of the outbox that the audit cannot judge.")
	changedGauge    = gauge("audit_changed_rows", "Minimum number of outbox rows that were changed after they were sent.")
	notAuditedGauge = gauge("audit_tables_not_audited", "Outbox tables that the latest audit could not compare.")
)

// seeAudit shows the stored result of the audit in the status. Any instance or command may have written it.
func (b *Bridge) seeAudit(values state.Values) {
	if b.options.Database.Audit {
		report := audit.StoredReport(values, b.out.DB.CheckpointKey())
		b.monitor.Update(func(r *monitor.Record) { r.Audit = report })
	}
}

func collectAudit(r *audit.Report, set func(*prometheus.Desc, float64, ...string)) {
	if r == nil {
		return
	}
	set(auditedGauge, float64(max(r.Time.Unix(), 0)))
	if !r.Time.IsZero() || r.Alarming() {
		set(unsentGauge, float64(r.UnsentRows))
		set(unknownGauge, float64(r.UnknownRows))
		set(changedGauge, float64(r.ChangedRows))
		set(notAuditedGauge, float64(r.NotAudited))
	}
	if !r.VerifiedUpTo.IsZero() {
		set(verifiedGauge, float64(r.VerifiedUpTo.Unix()))
	}
}
