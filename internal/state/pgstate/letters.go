package pgstate

import (
	"context"
	"encoding/json"
	"fmt"
	"sync"
	"time"

	"github.com/jackc/pgerrcode"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/sink"
)

// Letters implements state.Letters, state.Selector and state.Expiring. A dead letter is a row, which stays when it is closed.
type Letters struct {
	Store    Store
	Broker   broker.Broker // gets the events of a Retry
	Database string
	Limit    state.ReadLimit
}

// details are the fields of a letter that have no column of their own.
type details struct {
	XID       uint32        `json:"xid"`
	Committed time.Time     `json:"committed"`
	IDHash    string        `json:"id_sha256,omitempty"`
	KeyHash   string        `json:"key_sha256,omitempty"`
	Columns   []string      `json:"columns"`
	Types     []decode.Type `json:"types"`
}

// Place implements state.Letters.
func (q Letters) Place() string { return q.Store.name("table walferry_state.dead_letters") }

// PlaceID implements state.Letters.
func (q Letters) PlaceID() string {
	if q.Store.Elsewhere {
		return state.InTableElsewhere
	}
	return state.InTable
}

// Writer implements state.Letters. It uses the connection on which a bridge follows the store, because Postgres may have no free one.
// That of the checkpoints would not do: with polling it may be idle for weeks, and break unnoticed.
func (q Letters) Writer() state.LetterWriter {
	l, leave := q.Store.Watch.join(q.Store)
	return letterWriter{link: l, leave: sync.OnceFunc(leave)}
}

type letterWriter struct {
	*link
	leave func()
}

func (w letterWriter) Close() { w.leave() }

// Add commits the letter before it returns.
func (w letterWriter) Add(ctx context.Context, beside sink.Sink, l *state.Letter, _ time.Time, done func(error)) error {
	return state.AddBeside(ctx, beside, func() error { return w.Store(ctx, l) }, done)
}

// Store implements state.LetterStorer.
func (w letterWriter) Store(ctx context.Context, l *state.Letter) error {
	rest, err := json.Marshal(details{l.XID, l.Committed.UTC(), l.IDHash, l.KeyHash, l.Columns, l.Types})
	if err != nil {
		return fmt.Errorf("encode dead letter %s: %w", l.Position, err)
	}
	return w.query(ctx, `with added as (insert into walferry_state.dead_letters (owner, name, position, kind, source, id, reason, details, wal)
		values ($1, $2, $3, $4, $5, $6, $7, $8, $9) on conflict (name) do nothing returning 1), `+countSQL+" select "+durably,
		[]any{w.store.Key, w.store.nameOf(l), l.Position.String(), string(l.Kind), []byte(l.Where), []byte(l.ID), []byte(l.Reason), rest, l.WAL}, []any{nil}, nil)
}

// Version implements state.Letters.
func (q Letters) Version(ctx context.Context) (version string, err error) {
	l, leave := q.Store.Watch.join(q.Store)
	defer leave()
	err = l.peek(ctx, "select concat_ws(' ', count(*), count(nullif(outcome, '')), max(number)) from walferry_state.dead_letters where owner = $1",
		[]any{q.Store.Key}, []any{&version}, nil)
	return version, unlessMissing(err)
}

// Scan implements state.Letters.
func (q Letters) Scan(ctx context.Context, visit func(*state.Letter) error) error {
	return q.Select(ctx, state.AllLetters, visit)
}

// Select implements state.Selector. It reads page by page, so that no transaction is open during a visit.
func (q Letters) Select(ctx context.Context, selected state.Selection, visit func(*state.Letter) error) error {
	l := q.Store.link()
	defer l.Close()
	var at, last int64
	err := l.query(ctx, "select coalesce(max(number), 0) from walferry_state.dead_letters where owner = $1", []any{q.Store.Key}, []any{&last}, nil)
	if err != nil {
		return unlessMissing(err)
	}
	// Until the table is analyzed, the planner would sort all remaining letters for each page, instead of following the primary key.
	if err := l.use(ctx, func(ctx context.Context) error { return l.set(ctx, "set enable_sort = off") }); err != nil {
		return err
	}
	for {
		page, err := q.page(ctx, l, &at, last, selected)
		if err != nil || len(page) == 0 {
			return err
		}
		for _, letter := range page {
			if err := visit(letter); err != nil {
				return err
			}
		}
	}
}

// pageSQL selects up to 500 letters, and ends with the one that fills 1 MiB. Of an event above the limit $4, it selects the first $5 bytes.
// It includes all closed letters if $6 is true, and those that were not published if $7 is.
const pageSQL = `select number, added, outcome, position, kind, source, id, reason, details,
		case when oversized then substr(wal, 1, $5) else wal end, oversized from (
		select *, (length(wal) > nullif($4::bigint, 0)) is true as oversized,
			sum(length(id)::bigint + coalesce(length(wal), 0)) over (order by number rows between unbounded preceding and 1 preceding) as before
		from walferry_state.dead_letters where owner = $1 and number > $2 and number <= $3
			and ($6 or outcome = '' or $7 and outcome <> 'published') order by number limit 500
	) page where coalesce(before, 0) < 1048576 order by number`

// page returns some of the letters after the number at, and advances at. What cannot be read of a letter stays empty, and a retry then says
// why the letter stays open.
func (q Letters) page(ctx context.Context, from *link, at *int64, last int64, selected state.Selection) (page []*state.Letter, err error) {
	var row state.Letter
	var position string
	var where, id, reason, rest []byte
	targets := []any{at, &row.Time, &row.Outcome, &position, &row.Kind, &where, &id, &reason, &rest, &row.WAL, &row.Oversized}
	args := []any{q.Store.Key, *at, last, int64(q.Limit), state.HeadBytes, selected.Has(state.Published), selected.Has(state.Discarded)}
	err = from.query(ctx, pageSQL, args, targets, func() {
		l, d := row, details{}
		_ = json.Unmarshal(rest, &d)
		l.Position, _ = event.ParsePosition(position)
		l.Database, l.Time, l.Where, l.ID, l.Reason = q.Database, l.Time.UTC(), string(where), string(id), string(reason)
		l.XID, l.Committed, l.IDHash, l.KeyHash, l.Columns, l.Types = d.XID, d.Committed, d.IDHash, d.KeyHash, d.Columns, d.Types
		if l.Oversized {
			l.SkipEvent()
		}
		page = append(page, &l)
	})
	return page, err
}

// A person may delete dead letters with SQL, and their outbox rows would then look delivered. So the store counts the letters that were ever added.
// The count is the epoch of a row in the table writers, which earlier versions ignore, and which Drop deletes together with the letters.
const countJob = "'letters/1'"

// countSQL is a WITH query that counts a letter of owner $1 if the query added has a row.
const countSQL = `counted as (insert into walferry_state.writers as w select $1, ` + countJob + `, 1 from added
	on conflict (owner, job) do update set epoch = w.epoch + 1)`

// Expired implements state.Expiring.
func (q Letters) Expired(ctx context.Context) (deleted int64, err error) {
	l := q.Store.link()
	defer l.Close()
	err = l.query(ctx, `select greatest(0, epoch - (select count(*) from walferry_state.dead_letters where owner = $1))
		from walferry_state.writers where owner = $1 and job = `+countJob, []any{q.Store.Key}, []any{&deleted}, nil)
	return deleted, unlessMissing(err)
}

// MayPurge implements state.PurgeChecker.
func (q Letters) MayPurge(ctx context.Context) (may bool, err error) {
	link := q.Store.link()
	defer link.Close()
	err = link.query(ctx, `select has_table_privilege('walferry_state.checkpoints', 'SELECT')
		and has_table_privilege('walferry_state.dead_letters', 'SELECT')
		and has_column_privilege('walferry_state.dead_letters', 'wal', 'UPDATE')`, nil, []any{&may}, nil)
	if sqlState(err) == pgerrcode.InsufficientPrivilege { // on the schema
		return false, nil
	}
	return may, err
}

// Purge implements state.Letters.
func (q Letters) Purge(ctx context.Context, stub func(*state.Letter) []byte) (n state.Purged, err error) {
	const batch = 500
	link := q.Store.link()
	defer link.Close()
	var names, stubs [][]byte
	flush := func() error {
		if len(names) == 0 {
			return nil
		}
		var updated int // row-level security may allow fewer
		err := link.query(ctx, `with purged as (update walferry_state.dead_letters l set wal = t.stub
			from unnest($1::bytea[], $2::bytea[]) as t(name, stub) where l.name = t.name and outcome <> '' returning 1)
			select (select count(*) from purged), `+durably, []any{names, stubs}, []any{&updated, nil}, nil)
		if err == nil {
			n.Letters += updated
			names, stubs = nil, nil
		}
		return err
	}
	err = q.Scan(ctx, func(l *state.Letter) error {
		if !l.NeedsPurge() {
			return nil
		}
		wal := stub(l)
		if wal == nil {
			return nil
		}
		names, stubs = append(names, q.Store.nameOf(l)), append(stubs, wal)
		if len(names) < batch {
			return nil
		}
		return flush()
	})
	if err == nil {
		err = flush()
	}
	return n, err
}

// Retry implements state.Letters. After a crash between an event and the closing of its letter, the next retry sends the event again.
func (q Letters) Retry(ctx context.Context, systemID string, cfg broker.Config) (state.Retry, error) {
	out, err := q.Broker.Open(ctx, cfg) // first, so that a retry that finds the broker busy fences nobody
	if err != nil {
		return nil, err
	}
	r := &retry{fence: fence{link: q.Store.link(), job: "retry " + systemID}, sink: out}
	if err := r.fence.claim(ctx); err != nil {
		r.Close(ctx)
		return nil, err
	}
	return r, nil
}
