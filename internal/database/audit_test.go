package database

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/walferry/walferry/internal/state"
)

// slowStore needs a minute to read its values.
type slowStore struct {
	state.Store
	values state.Values
}

func (s slowStore) Read(ctx context.Context) (state.Values, error) {
	select {
	case <-time.After(time.Minute):
		return s.values, nil
	case <-ctx.Done():
		return nil, ctx.Err()
	}
}

func TestASlowStoreHidesNoAlarm(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		var db DB
		db.Database.Audit = true
		db.Store = slowStore{values: state.Values{state.AuditKey.Of(db.CheckpointKey()): []byte(`{"version": 1, "unsent_rows": 3}`)}}

		if report, err := ReadAudit(t.Context(), db); err != nil || !report.Alarming() {
			t.Errorf("got %+v and %v, want the alarm", report, err)
		}

		ctx, cancel := context.WithTimeout(t.Context(), time.Second)
		defer cancel()
		if _, err := ReadAudit(ctx, db); !errors.Is(err, context.DeadlineExceeded) {
			t.Errorf("got %v, want the caller's timeout", err)
		}
	})
}
