package recovery

import (
	"cmp"
	"context"
	"errors"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/flow"
	"github.com/walferry/walferry/internal/instance"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/internal/lib/wait"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
	"github.com/walferry/walferry/sink"
)

// A restored copy of a server looks like a promoted standby: it has a new timeline, and no slot. Only the leader tells
// them apart. After a failover it notices that its server is gone, and beside a copy it goes on.

const (
	// readClaimsEvery is the pause between two reads of the instances.
	readClaimsEvery = time.Second
	// takeOverTime is how long nobody may lead while the original begins a new session, or its standby takes over.
	takeOverTime = 3 * time.Second
	// endSessionTime covers the last checkpoint of a failed session, and the write of the instance's record.
	endSessionTime = 15 * time.Second
)

// OriginalRunsError says that an instance leads the deployment from another server.
type OriginalRunsError struct{ Instance string }

func (e *OriginalRunsError) Error() string {
	return "this server seems to be a copy: " + e.Instance + " keeps publishing under the same name, and does not read this server"
}

// Class implements source.Classified.
func (*OriginalRunsError) Class() (sink.Class, string) {
	return source.Gap, flow.RenameCopy + ". If this server is to replace the other, stop all instances there first"
}

// noticeTime returns how long a leader may go on saying that it leads after it has lost its server. A silent stream
// ends after wal_sender_timeout. While the session waits for the broker, only its replication.Watch notices, which may
// need half a minute and shutdown_grace. If the old primary keeps running, it also takes a look at the hosts.
func noticeTime(db database.DB, server replication.Server) time.Duration {
	byStream := cmp.Or(server.SenderTimeout, time.Minute)
	byWatch := 30*time.Second + db.Database.ShutdownGrace
	return max(byStream, byWatch) + pg.LookEvery + endSessionTime
}

// AwaitNoOtherLeader returns when no instance says that it leads, or when the server of conn needs no recovery any more. It
// fails with *OriginalRunsError if one says so for too long. Call it before fencing or publishing without the slot.
// A dry run only warns.
func AwaitNoOtherLeader(ctx context.Context, o Options, conn *pgx.Conn) error {
	db := o.DB
	claims := instance.Claims{Own: o.Instance}
	leader, err := otherLeader(ctx, db, conn, &claims)
	if leader == nil || err != nil {
		return err
	}
	if o.DryRun {
		o.Say("warning: " + flow.IfCopy(leader.Name()))
		return nil
	}
	server, err := db.Source().ReadServer(ctx, conn)
	if err != nil {
		return err
	}
	name := leader.Name()
	o.Say(name + " says that it leads, but does not read this server: waiting to see whether it has lost its server, or this server is a copy")
	noticed := time.Now().Add(noticeTime(db, server))
	for claimed := time.Now(); time.Since(claimed) < takeOverTime || leader != nil; {
		wait.For(ctx, readClaimsEvery)
		leader, err = otherLeader(ctx, db, conn, &claims)
		switch {
		case errors.Is(ctx.Err(), context.DeadlineExceeded):
			return hint.Errorf(flow.IfCopy(name)+". Otherwise try again with a longer --timeout", "the wait for another leader has timed out")
		case err != nil:
			return err
		case leader == nil:
			continue
		case leader.RenewedAfter.After(noticed):
			return &OriginalRunsError{Instance: leader.Name()}
		}
		name = leader.Name()
		claimed = time.Now()
	}
	return nil
}

// otherLeader returns the latest claim to lead. It returns nil if there is none, or if the leader may be on this server.
func otherLeader(ctx context.Context, db database.DB, conn *pgx.Conn, claims *instance.Claims) (*instance.Claim, error) {
	inUse, err := isInUse(ctx, db, conn)
	if inUse || err != nil {
		return nil, err
	}
	return claims.Read(ctx, db)
}

// isInUse reports whether the slot is held, or the gap of a poller is closed.
// A lease says nothing, because a poller takes it before it finds the gap.
func isInUse(ctx context.Context, db database.DB, conn *pgx.Conn) (bool, error) {
	if db.Database.Polls() {
		damage, err := db.Source().Inspect(ctx, conn)
		return damage == nil, err
	}
	slot, err := replication.ReadSlot(ctx, conn, db.Database.Slot)
	if errors.Is(err, replication.ErrNoSlot) {
		return false, nil
	}
	return err == nil && slot.Active, err
}
