package replication

import (
	"cmp"
	"context"
	"errors"
	"sync/atomic"
	"time"

	"github.com/jackc/pgx/v5"

	"github.com/walferry/walferry/internal/lib/wait"
)

// pool lets Commits use the SQL connections of a Watch. The usual one is that of the polls, which
// is idle most of the time, so a synchronous standby costs the server no connection. If a poll takes
// long while an event waits, for example with thousands of tables, the Watch opens a spare one.
type pool struct {
	polling, spare shelf
	// refusal is why the last attempt to connect has failed, or nil.
	refusal atomic.Pointer[error]
}

// shelf holds one connection while its owner lends it.
type shelf struct {
	conn   chan *pgx.Conn
	wanted chan struct{} // asks the owner to lend it
	closed chan struct{} // tells the owner that it is lost
}

const (
	// lendFor is how long a connection stays on its shelf. Its owner does not notice its loss meanwhile.
	lendFor = 250 * time.Millisecond
	// borrowTimeout limits the wait for a connection.
	borrowTimeout = 100 * time.Millisecond
	// spareFor is how long a spare connection stays open.
	spareFor = time.Minute
	// sparePause is the least time between two spare connections.
	sparePause = time.Second
)

var errNoConnection = errors.New("walferry's connection is busy, and no other one has opened")

func newPool() *pool { return &pool{polling: newShelf(), spare: newShelf()} }

func newShelf() shelf {
	return shelf{conn: make(chan *pgx.Conn, 1), wanted: make(chan struct{}, 1), closed: make(chan struct{}, 1)}
}

// use calls do with a connection to the stream's server. If it gets none, and the question is urgent,
// a spare connection is opened for the next call.
func (p *pool) use(ctx context.Context, urgent bool, do func(context.Context, *pgx.Conn) error) error {
	conn, from, err := p.borrow(ctx, urgent)
	if err != nil {
		return err
	}
	ctx, cancel := context.WithTimeout(ctx, pollTimeout) // on timeout, pgx closes the connection
	defer cancel()
	err = do(ctx, conn)
	isLost := conn.IsClosed()
	from.conn <- conn
	if isLost {
		wait.Wake(from.closed)
	}
	return err
}

func (p *pool) borrow(ctx context.Context, urgent bool) (*pgx.Conn, *shelf, error) {
	select {
	case conn := <-p.polling.conn:
		return conn, &p.polling, nil
	default:
	}
	wait.Wake(p.polling.wanted)
	select {
	case conn := <-p.polling.conn:
		return conn, &p.polling, nil
	case conn := <-p.spare.conn:
		return conn, &p.spare, nil
	case <-ctx.Done():
		return nil, nil, context.Cause(ctx)
	case <-time.After(borrowTimeout):
	}
	if urgent {
		wait.Wake(p.spare.wanted)
	}
	refusal := cmp.Or(p.refusal.Load(), new(error))
	return nil, nil, cmp.Or(*refusal, errNoConnection)
}

// lend leaves conn on the shelf for a moment.
func (s *shelf) lend(ctx context.Context, conn *pgx.Conn) {
	s.conn <- conn
	select {
	case <-time.After(lendFor):
	case <-s.closed:
	case <-ctx.Done():
	}
	<-s.conn
}
