package catchup

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"sync/atomic"
	"time"

	"github.com/dustin/go-humanize"
	"github.com/jackc/pgerrcode"
	"github.com/jackc/pgx/v5/pgconn"
	"github.com/jackc/pgx/v5/pgproto3"

	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/searchpath"
	"github.com/walferry/walferry/replication"
)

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

// changes decodes the copy up to an LSN. options are the names and values for pgoutput.
func (c *conn) changes(ctx context.Context, to event.LSN, options [][2]string) *pgconn.ResultReader {
	// pgoutput prints a regclass by the search path. So an argument restores the role's path, after the statement has been parsed.
	sql := `/* walferry:changes */ select data from pg_logical_slot_get_binary_changes(
		case when ` + searchpath.OfRoleCall(c.Conn) + ` is not null then $1::name end, $2::pg_lsn, null`
	args := [][]byte{[]byte(c.slot), []byte(to.String())}
	for _, option := range options {
		args = append(args, []byte(option[0]), []byte(option[1]))
		sql += fmt.Sprintf(", $%d::text, $%d::text", len(args)-1, len(args))
	}
	return c.PgConn().ExecParams(ctx, sql+")", args, nil, nil, []int16{pgproto3.BinaryFormat})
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
