package pgstate

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/lib/pg"
)

// heartbeater implements state.Heartbeater. A heartbeat is a shared advisory lock whose two numbers are the hash of a key and the server's time. It makes no WAL,
// ends with its connection, and every role sees it in pg_locks.
type heartbeater struct {
	notes
	key string    // of the last heartbeat
	at  time.Time // likewise
}

// heartbeatClock counts seconds, and fits into an integer until 2088.
const heartbeatClock = "extract(epoch from now() - timestamptz '2020-01-01 00:00+00')::int"

// Heartbeat implements state.Heartbeater. It takes the new lock before it releases the last, so that a reader always finds one.
func (p *heartbeater) Heartbeat(ctx context.Context, key string) error {
	err := p.use(ctx, func(ctx context.Context) error {
		if err := p.checkVersion(ctx); err != nil {
			return err
		}
		pg.ForbidReuse(p.conn)
		return p.execute(ctx, "select t, case when pg_try_advisory_lock_shared(hashtext($1), t) then pg_advisory_unlock_shared(hashtext($1), $2::int) end "+
			"from (select "+heartbeatClock+") as clock(t)", []any{key, p.heartbeat}, []any{&p.heartbeat, nil}, nil)
	})
	if err == nil {
		p.key = key
		p.at = time.Now()
	}
	return err
}

// Heartbeats implements state.Heartbeater.
func (p *heartbeater) Heartbeats(ctx context.Context, keys []string) (map[string]time.Time, error) {
	if onlyOwn := len(keys) == 1 && keys[0] == p.key; onlyOwn {
		return map[string]time.Time{p.key: p.at}, nil
	}
	var key string
	var age *int64
	found := map[string]time.Time{}
	err := p.peek(ctx, "select key, "+heartbeatClock+` - max(objid::bigint) from unnest($1::text[]) as key
		left join pg_catalog.pg_locks on locktype = 'advisory' and objsubid = 2 and classid = hashtext(key)::oid group by key`,
		[]any{keys}, []any{&key, &age}, func() {
			found[key] = time.Time{}
			if age != nil {
				found[key] = time.Now().Add(-time.Duration(*age) * time.Second)
			}
		})
	return found, err
}
