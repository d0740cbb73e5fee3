package catchup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"
	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/pg"
	"github.com/walferry/walferry/replication"
)

// Config says how a database catches up.
type Config struct {
	ConnConfig func(context.Context) (pg.Target, error)
	Readers    int   // at most so many decode at once
	After      int64 // bytes of WAL that are worth a catch-up
	ReadBuffer int   // as that of the stream
	Log        zerolog.Logger
}

// Source says what a Leg reads.
type Source struct {
	Stream *replication.Stream // of Slot; the leg does not read it
	Slot   string
	// From is where the leg starts. The slot must not pass it before the first message.
	From event.LSN
	// To, if not 0, is the end of the WAL that is wanted. Without it, the leg ends in time for the slot to free WAL.
	To event.LSN
	// Left is the backlog after From, and Wasted what the scouts of earlier legs have read of it in vain, in bytes. Neither counts with To.
	Left, Wasted int64
	// Abridge shortens a large message, as for Stream.OnLargeMessage.
	Abridge func(part []byte, rest int) []byte
}

// ErrOver says that a leg has no more messages. It may come inside of a transaction.
var ErrOver = errors.New("a leg of the catch-up is over")

// Leg supplies the messages of consecutive ranges of WAL, and a keepalive after each range. One goroutine may use it.
type Leg struct {
	Config
	Source
	// Why is set when Next has returned ErrOver. It is nil if the leg has read all that it could.
	Why error

	cancel  context.CancelFunc
	running sync.WaitGroup
	results chan *result // in the order of the WAL
	planned error        // what the planner has returned; set when results is closed
	spare   chan *batch  // for reuse
	readers atomic.Int64
	spilled atomic.Int64
	scouted atomic.Int64 // bytes of WAL
	// planning is the pid of the process that the planner calls, and awaited points to the pid of the one that Next waits for.
	planning atomic.Uint32
	awaited  atomic.Pointer[atomic.Uint32]

	result  *result
	batch   *batch
	next    int // index of the next message in batch
	message replication.Message
	waited  time.Duration // for Postgres
}

// Begin starts a leg, which the caller must close.
func (c Config) Begin(ctx context.Context, s Source) *Leg {
	l := &Leg{Config: c, Source: s, results: make(chan *result, c.Readers), spare: make(chan *batch, 4), batch: &batch{}}
	ctx, l.cancel = context.WithCancel(ctx)
	l.running.Go(func() {
		defer close(l.results)
		l.planned = l.plan(ctx)
	})
	return l
}

// Close ends the readers, and waits for that.
func (l *Leg) Close() {
	l.cancel()
	l.running.Wait()
}

// More reports whether Next returns without waiting.
func (l *Leg) More() bool { return l.next < len(l.batch.ends) }

// Next returns the next message, which is valid until the next call. If it would wait and interrupt is closed, it fails with
// replication.ErrInterrupted, and can be called again. Its only other error is ErrOver.
func (l *Leg) Next(interrupt <-chan struct{}) (*replication.Message, error) {
	for !l.More() {
		end, err := l.await(interrupt)
		if err != nil {
			return nil, err
		}
		if end != 0 {
			l.message = replication.Message{WALEnd: end, At: time.Now()}
			return &l.message, nil
		}
	}
	b, start := l.batch, 0
	if l.next > 0 {
		start = b.ends[l.next-1]
	}
	end := b.ends[l.next]
	l.next++
	l.message = (replication.Message{Data: b.data[start:end:end], At: b.at})
	if end-start > l.ReadBuffer {
		l.message.Data = l.Abridge(l.message.Data, 0)
	}
	return &l.message, nil
}

// await waits for the next batch, or for the end of a range, which it returns.
func (l *Leg) await(interrupt <-chan struct{}) (end event.LSN, err error) {
	defer func(began time.Time) { l.waited += time.Since(began) }(time.Now())
	defer l.awaited.Store(nil)
	if l.result == nil {
		l.awaited.Store(&l.planning)
		select {
		case l.result = <-l.results:
		case <-interrupt:
			return 0, replication.ErrInterrupted
		}
	}
	if l.result == nil {
		l.Why = l.planned
		return 0, ErrOver
	}
	l.awaited.Store(&l.result.pid)
	select {
	case b := <-l.result.batches:
		if b != nil {
			l.recycle()
			l.batch, l.next = b, 0
			return 0, nil
		}
	case <-interrupt:
		return 0, replication.ErrInterrupted
	}
	if l.Why = l.result.err; l.Why != nil {
		return 0, ErrOver
	}
	end, l.result = l.result.end, nil
	return end, nil
}

// Awaited returns the pid of the process in Postgres that Next waits for, or 0. Any goroutine may call it.
func (l *Leg) Awaited() uint32 {
	if pid := l.awaited.Load(); pid != nil {
		return pid.Load()
	}
	return 0
}

// recycle offers the present batch to the readers, unless a large message has made it grow.
func (l *Leg) recycle() {
	if size := cap(l.batch.data); size > 0 && size <= l.ReadBuffer {
		select {
		case l.spare <- l.batch:
		default:
		}
	}
}

// Refusal returns why the leg has ended early, or nil if it has not.
func (l *Leg) Refusal() error {
	if errors.Is(l.Why, errLegTime) {
		return nil
	}
	return l.Why
}

// maxMessage is the size of the largest message that a reader takes. Only the stream can shorten one as it arrives.
const maxMessage = 2 << 20

// batch is a run of messages of one range.
type batch struct {
	data []byte
	ends []int     // of each message in data
	at   time.Time // when the last was received
}

// result is what a reader makes of its range. end and err are set when batches is closed.
type result struct {
	pid     atomic.Uint32 // of the reader
	batches chan *batch
	end     event.LSN // of the last WAL record that was decoded
	err     error
}

// errSlow ends a reader that waits for the publisher after rangeTime.
var errSlow = fmt.Errorf("a range of WAL was not published within %s", rangeTime)

// start has a reader decode up to an LSN, and adds its result to the leg. It calls done when the reader is gone.
func (l *Leg) start(ctx context.Context, reader *conn, to event.LSN, done func()) error {
	r := &result{batches: make(chan *batch, 2)}
	r.pid.Store(reader.pid)
	l.running.Go(func() {
		defer done()
		ctx, cancel := context.WithTimeoutCause(ctx, rangeTime, reader.late(rangeTime))
		defer cancel()
		defer reader.close(ctx)
		defer close(r.batches)
		if err := l.read(ctx, reader, to, r); err != nil {
			if !errors.Is(err, errSlow) {
				err = cmp.Or(context.Cause(ctx), explain(err, reader))
			}
			r.err = &rangeError{to, err}
		}
	})
	select {
	case l.results <- r:
		return nil
	case <-ctx.Done():
		return context.Cause(ctx)
	}
}

// read sends the messages of a range to r.
func (l *Leg) read(ctx context.Context, reader *conn, to event.LSN, r *result) error {
	reader.PgConn().Frontend().SetMaxBodyLen(maxMessage)
	rows := reader.changes(ctx, to, l.Stream.PluginOptions())
	b := l.emptyBatch()
	var unsent error
	for rows.NextRow() && reader.warning == nil {
		b.data = append(b.data, rows.Values()[0]...)
		b.ends = append(b.ends, len(b.data))
		if len(b.data) < l.ReadBuffer/2 {
			continue
		}
		if unsent = r.send(ctx, b); unsent != nil {
			break // Close ends the connection
		}
		b = l.emptyBatch()
	}
	if _, err := rows.Close(); err != nil || reader.warning != nil || ctx.Err() != nil {
		return cmp.Or(unsent, err, reader.warning, ctx.Err())
	}
	at, spilled, err := reader.look(ctx)
	if err != nil {
		return err
	}
	l.spilled.Add(spilled)
	r.end = at.confirmed
	if err := r.send(ctx, b); err != nil || spilled <= reader.temp {
		return err
	}
	return fmt.Errorf("a reader has spilled %s of open transactions to disk, more than its temp_file_limit", humanize.IBytes(uint64(spilled)))
}

func (r *result) send(ctx context.Context, b *batch) error {
	b.at = time.Now()
	select {
	case r.batches <- b:
		return nil
	case <-ctx.Done():
		if errors.Is(context.Cause(ctx), errLate) {
			return errSlow
		}
		return ctx.Err()
	}
}

func (l *Leg) emptyBatch() *batch {
	select {
	case b := <-l.spare:
		b.data, b.ends = b.data[:0], b.ends[:0]
		return b
	default:
		return &batch{data: make([]byte, 0, l.ReadBuffer/2+4<<10)}
	}
}

// explain puts the error of a reader in words that quote no data.
func explain(err error, reader *conn) error {
	if _, ok := errors.AsType[*pgproto3.ExceededMaxBodyLenErr](err); ok {
		return fmt.Errorf("a row or message is larger than %s", humanize.IBytes(maxMessage))
	}
	e, ok := errors.AsType[*pgconn.PgError](err)
	switch {
	case !ok:
		return err
	case e.Code == pgerrcode.ConfigurationLimitExceeded:
		return fmt.Errorf("the events of a range of WAL need more than temp_file_limit, which is %s", humanize.IBytes(uint64(reader.temp)))
	}
	return replication.Redact(e)
}

// plan returns when the leg has all of its ranges.
func (l *Leg) plan(ctx context.Context) (err error) {
	began, p := time.Now(), &planner{Leg: l}
	if p.scout, err = open(ctx, l.ConnConfig, &l.Stream.Server); err != nil {
		return err
	}
	defer p.scout.close(ctx)
	l.planning.Store(p.scout.pid)
	room, err := p.scout.readers(ctx, false)
	if err != nil {
		return err
	}
	p.most, p.busy, p.copies = p.scout.temp/2, make(chan struct{}, min(room, l.Readers)), make(chan struct{}, min(room, l.Readers+1))
	l.readers.Store(int64(cap(p.busy)))
	if err := p.seek(ctx); err != nil {
		return err
	}
	for {
		switch more, err := p.next(ctx); {
		case !more || err != nil:
			return err
		case l.To != 0:
		case distance(l.From, p.at.confirmed) >= legBytes*l.After:
			return nil
		case time.Since(began) >= legTime:
			return errLegTime
		}
	}
}

// Check says what a catch-up could use if no other ran. If it cannot run, the error says why, and is a *hint.Error if a person can change that.
func (c Config) Check(ctx context.Context, server *replication.Server) (string, error) {
	scout, err := open(ctx, c.ConnConfig, server)
	if err != nil {
		return "", err
	}
	defer scout.close(ctx)
	if err := scout.checkHooks(ctx); err != nil {
		return "", err
	}
	readers, err := scout.readers(ctx, true)
	if err != nil {
		return "", err
	}
	if err := scout.checkLimit(ctx); err != nil {
		return "", err
	}
	when := "from " + humanize.IBytes(uint64(c.After)) + " of backlog on"
	return fmt.Sprintf("%s: at most %s of temporary files for each of its readers (%d)", when, humanize.IBytes(uint64(scout.temp)), min(readers, c.Readers)), nil
}

// FreeWAL moves the restart_lsn of a slot that nobody reads after its confirmed_flush_lsn. That is ten times as fast as the next walsender,
// which does the same if FreeWAL fails. ended is the pid of a walsender that is about to leave the slot, or "".
//
// confirmable, if not 0, is confirmed first. Unlike a status update, that releases no COMMIT.
func (c Config) FreeWAL(ctx context.Context, conn *pgx.Conn, name, ended string, confirmable event.LSN) {
	slot, err := replication.ReadSlot(ctx, conn, name)
	for began := time.Now(); err == nil && slot.Active && slot.ActivePID == ended && time.Since(began) < time.Second; {
		<-time.After(5 * time.Millisecond)
		slot, err = replication.ReadSlot(ctx, conn, name)
	}
	if err != nil || slot.Active {
		return
	}
	to := max(slot.ConfirmedFlush, confirmable)
	if distance(slot.RestartLSN, to) < c.leastRange()/4 {
		return
	}
	server, err := replication.ReadServer(ctx, conn)
	if err != nil || !AdvancesSafely(&server) || slot.Check(server.Database) != nil {
		return
	}
	_, err = conn.Exec(ctx, fmt.Sprintf(`/* walferry:free */ set local statement_timeout = %d; select pg_replication_slot_advance($1, $2::pg_lsn)`,
		freeTimeout.Milliseconds()), name, to.String())
	if err != nil {
		c.Log.Debug().Err(err).Msg("the walsender will free the confirmed WAL")
	}
}

// Connections returns how many must be free for all readers to work.
func (c Config) Connections() int { return scouts + c.Readers + spareConnections }

// leastRange returns the size of a range if little has to be read again.
func (c Config) leastRange() int64 { return max(c.After/2, page) }
