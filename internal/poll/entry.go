package poll

import (
	"context"
	"errors"
	"fmt"

	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/lib/match"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/replication"
)

// Entry is the row of a name in walferry_poll.pollers, whose content is a Record. Its methods need neither the lease nor the outbox tables.
type Entry struct{ Name string }

// Read returns the Record. It fails with ErrNotSetUp if there is none.
func (e Entry) Read(ctx context.Context, conn *pgx.Conn) (Record, error) {
	rows, err := run(ctx, conn, `select to_jsonb(p) || jsonb_build_object('held', expires > clock_timestamp())
		from walferry_poll.pollers p where name = `+literal(e.Name))
	switch {
	case err != nil:
		return Record{}, e.explain(conn, err)
	case len(rows) == 0:
		return Record{}, e.notSetUp(nil)
	}
	return parseRecord(rows[0][0])
}

// Find is Read, but returns nil if the database is not polled under the name.
func (e Entry) Find(ctx context.Context, conn *pgx.Conn) (*Record, error) {
	rows, err := run(ctx, conn, "/* walferry:polled */ select 1 from pg_catalog.pg_tables where schemaname = 'walferry_poll' and tablename = 'pollers'")
	if len(rows) == 0 {
		return nil, err
	}
	r, err := e.Read(ctx, conn)
	if errors.Is(err, ErrNotSetUp) {
		return nil, nil
	}
	return &r, err
}

// Register creates the Record, unless it exists.
func (e Entry) Register(ctx context.Context, conn *pgx.Conn) (created bool, err error) {
	rows, err := run(ctx, conn, writing+"insert into walferry_poll.pollers (name) values ("+literal(e.Name)+") on conflict do nothing returning name")
	return len(rows) > 0, e.explain(conn, err)
}

// Remove deletes the Record, which stops its pollers. If that was the last, and the role owns the schema, it drops the schema.
func (e Entry) Remove(ctx context.Context, conn *pgx.Conn) error {
	_, err := runWithRolePath(ctx, conn, writing+fmt.Sprintf(`set local lock_timeout = '5s';
		delete from walferry_poll.pollers where name = %s; delete from walferry_poll.running where name = %[1]s;
		do $$ begin
			lock walferry_poll.pollers;
			if not exists (select from walferry_poll.pollers) then
				drop view walferry_poll.tables;
				drop table walferry_poll.pollers, walferry_poll.running;
				drop schema walferry_poll;
			end if;
		exception when insufficient_privilege or dependent_objects_still_exist or lock_not_available then
		end $$`, literal(e.Name)))
	return e.explain(conn, err)
}

// CheckRights fails unless the role of conn may take the lease. It changes nothing.
func (e Entry) CheckRights(ctx context.Context, conn *pgx.Conn) error {
	_, err := run(ctx, conn, `explain update walferry_poll.pollers set epoch = epoch;
		explain insert into walferry_poll.running select * from walferry_poll.running on conflict (name) do update set epoch = 0`)
	return e.explain(conn, err)
}

// AwaitFree returns when Acquire is worth another attempt. It tells held of the holder each time that it finds one.
func (e Entry) AwaitFree(ctx context.Context, conn *pgx.Conn, held func(holder string)) error {
	for {
		asking, cancel := context.WithTimeout(ctx, writeTimeout)
		r, err := e.Read(asking, conn)
		cancel()
		if err != nil || !r.Held || r.Switched != "" {
			return err
		}
		held(r.Holder)
		if err := sleep(ctx, awaitEvery, nil); err != nil {
			return err
		}
	}
}

// ErrNotSetUp is the cause of an error if `walferry init` has not prepared the database for polling.
var ErrNotSetUp = errors.New("polling is not set up")

// notSetUp returns the error for missing progress. cause may be nil.
func (e Entry) notSetUp(cause error) error {
	return &hint.Error{Err: errors.Join(ErrNotSetUp, cause), Reason: "schema walferry_poll has no progress for the name " + e.Name, Hint: "`walferry init` creates it"}
}

// explain turns an error of a statement about the schema walferry_poll into one for the user.
func (e Entry) explain(conn *pgx.Conn, err error) error {
	switch {
	case match.SQLState(pgerrcode.UndefinedTable, pgerrcode.InvalidSchemaName)(err):
		return e.notSetUp(source.ErrAnswered)
	case match.SQLState(pgerrcode.InsufficientPrivilege)(err):
		return &hint.Error{Err: err, Reason: "the progress of polling cannot be used: " + err.Error(), Hint: GrantSQL(conn.Config().User)}
	case match.SQLState(pgerrcode.ReadOnlySQLTransaction, pgerrcode.FeatureNotSupported)(err): // read-only; a standby has no unlogged tables
		return fmt.Errorf("%w: %s", replication.ErrInRecovery, err.Error())
	case match.SQLState(lostState)(err):
		return ErrLost
	}
	return err
}

// askedSQL returns an SQL condition: TakeOver has asked for the lease. Each write of the keeper evaluates it.
func (e Entry) askedSQL() string {
	return fmt.Sprintf("exists (select from walferry_poll.pollers where name = %s and strpos(holder, %s) > 0)", literal(e.Name), literal(asked))
}
