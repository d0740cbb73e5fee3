package poll

import (
	"context"
	"fmt"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// The progress copy is a poller's checkpoint. Its timeline tells an old primary from a promoted server.
// The role of a poller cannot read a server's history, so only the numbers are compared.

// Timeline implements source.Source.
func (s Source) Timeline(values state.Values) pg.Timeline {
	return s.db.progressCopy(values).timeline()
}

// CheckTimeline implements source.Source.
func (s Source) CheckTimeline(_ context.Context, values state.Values, _ pg.Target, server pg.Timeline) error {
	if stored := s.Timeline(values); server.Before(stored) {
		return oldPrimaryGap(stored, server)
	}
	return nil
}

func oldPrimaryGap(stored, server pg.Timeline) *GapError {
	return &GapError{
		Reason: fmt.Sprintf("the progress was stored on timeline %d, the server is on timeline %d and has never been on that", stored.ID, server.ID),
		Hint:   hint.LeaveOldPrimary + afterRepair,

		restored:   true,
		oldPrimary: true,
	}
}

// IsOldPrimary reports whether err says that the server is on an earlier timeline than the progress copy.
func IsOldPrimary(err error) bool {
	return match.When(func(e *GapError) bool { return e.oldPrimary })(err)
}

// WasSetBackByPromotion reports whether err says only that the progress is older than its copy, on a later timeline.
func WasSetBackByPromotion(err error) bool {
	return match.When(func(e *GapError) bool { return e.promoted })(err)
}

// connect returns a connection to a server that may be polled.
func (r *Runner) connect(ctx context.Context, db *Database) (*pgx.Conn, error) {
	conn, err := db.Connect(ctx)
	if err != nil {
		return nil, err
	}
	if err := r.admit(ctx, conn); err != nil {
		pg.Disconnect(ctx, conn)
		return nil, err
	}
	return conn, nil
}

func (r *Runner) admit(ctx context.Context, conn *pgx.Conn) error {
	server, err := ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	id, err := pg.ReadTimelineID(ctx, conn.PgConn())
	if err != nil {
		return err
	}
	return r.Admit(ctx, conn, pg.Timeline{SystemID: server.SystemID, ID: id})
}

// checkNoOtherLeader keeps a session from beginning a later timeline while another instance leads on the earlier one.
// Each server has a lease of its own, and the new timeline in the store would end that leader.
func (s *session) checkNoOtherLeader(ctx context.Context, lease *Lease) error {
	server := s.DB.PG.Choice().Server().Timeline
	if s.AcceptsGap || server.ID <= 1 {
		return nil
	}
	history := s.History(ctx)
	hasGap := lease.db.progressCopy(history.Values).Writes > lease.Writes // Lease.Begin reports it
	if !history.Timeline.Before(server) || hasGap {
		return nil
	}
	if leader := s.OtherLeader(ctx); leader != "" {
		return &otherLeaderError{leader}
	}
	return nil
}

// otherLeaderError says that an instance still leads on an earlier timeline.
type otherLeaderError struct{ instance string }

func (e *otherLeaderError) Error() string {
	return "the server is on a later timeline than the one that " + e.instance + " polls"
}

// Class implements source.Classified.
func (e *otherLeaderError) Class() (sink.Class, string) {
	return sink.Retry, "after a failover, wait until that instance has noticed it. " + guard.IfCopy(e.instance)
}
