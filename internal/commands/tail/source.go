package tail

import (
	"cmp"
	"context"
	"crypto/rand"
	"errors"
	"strings"
	"time"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/wal"
	"github.com/walferry/walferry/replication"
)

// errUnread ends a stream whose output nobody reads, because its slot would keep WAL without limit.
var errUnread = &hint.Error{Reason: "the output was not read for " + patience.String(), Hint: "write it to a file instead of a pager"}

// followSource shows the events that are committed from now on, from a temporary copy of the slot.
func (r *run) followSource(ctx context.Context) error {
	o := r.Options.DB
	unreadable := o.Broker.Traits().Name + " cannot be read back"
	if o.ReadsTables {
		return hint.Errorf("query the outbox table, or ask for one event with `walferry find`", "there is nothing to follow: %s, and source: poll has no stream", unreadable)
	}
	if !r.Since.IsZero() {
		return hint.Errorf("`walferry replay --to stdout` prints past events", "--since is not possible: %s", unreadable)
	}
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	opening, cancel := context.WithTimeout(ctx, time.Minute)
	defer cancel()
	conn, err := o.PG.Connect(opening)
	if err != nil {
		return err
	}
	defer func() { _ = conn.Close(ctx) }() // it only read
	slot, err := wal.New(o, o.Database.Slot).Copy(opening, conn, "walferry_tail_"+strings.ToLower(rand.Text()), o.Decoding(false))
	if err != nil {
		return err
	}
	defer slot.Stream.Close(ctx)
	slot.Seek(max(slot.Stream.Start, slot.Stream.WALEnd), fail)
	end, err := slot.Start(ctx, fail)
	if err != nil {
		return err
	}
	defer end()
	r.Say("following the commits of database " + o.Database.Name + ", because " + unreadable + ": an event that is shown may not be delivered yet")
	err = slot.Run(ctx, context.WithoutCancel(ctx), &commits{run: r, router: route.New(o.RouteConfig()), ignoring: o.Ignoring(), fail: fail})
	return cmp.Or(context.Cause(ctx), err)
}

// commits is the wal.Handler that shows events.
type commits struct {
	*run
	router   *route.Router
	ignoring *database.Ignoring
	message  route.Message
	fail     func(error)
}

func (c *commits) Event(ctx context.Context, _ *replication.Message, ev *decode.Event, broken error) error {
	if c.ignoring.Event(ev, broken) {
		return nil
	}
	defer time.AfterFunc(patience, func() { c.fail(errUnread) }).Stop()
	if broken == nil {
		broken = c.router.Fill(ctx, &c.message, ev)
		if _, poison := errors.AsType[*route.PoisonError](broken); !poison {
			if broken != nil {
				return broken
			}
			return c.show(&c.message, nil, nil)
		}
	}
	c.Say("an event cannot be published: " + broken.Error())
	return nil
}

func (*commits) Reached(replication.Transaction) error { return nil }
func (*commits) Committed(event.LSN) error             { return nil }
func (*commits) Ignored()                              {}
