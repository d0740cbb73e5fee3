package reconcile

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/commands/resend"
	"github.com/walferry/walferry/internal/event"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/publish/halt"
	"github.com/walferry/walferry/internal/source"
)

// opening is the frame of one attempt.
type opening struct {
	*resend.Frame

	// lsn and taken say when the snapshot was taken, by the WAL and by this host's clock.
	lsn   event.LSN
	taken time.Time
}

// open takes a snapshot of the outbox tables, and gives o the tables that it sees.
func (o *Options) open(ctx context.Context) (*opening, error) {
	work := resend.Comparing
	if o.Repair {
		work = resend.Publishing
	}
	frame, err := resend.OpenFrame(ctx, o.DB, work)
	if err != nil {
		return nil, err
	}
	o.DB = frame.DB
	return &opening{Frame: frame, lsn: frame.Snapshot.LSN, taken: time.Now()}, nil
}

// openReader connects to the broker. It fails if the broker cannot be read back.
func (o *Options) openReader(ctx context.Context) (broker.Reader, error) {
	reader, err := o.DB.NewReader(ctx, broker.Patience{Timeout: o.Timeout})
	if err == nil && reader == nil {
		return nil, hint.Errorf("`walferry doctor` says what is recorded about the rows",
			"%s cannot be read back", o.DB.Broker.Traits().Name)
	}
	return reader, err
}

func (o *Options) wait() source.Wait {
	command := "reconcile"
	if o.fullRepair() {
		command = "repair"
	}
	return source.Wait{Command: command, Timeout: o.Timeout, Say: o.Say}
}

// awaitBridge waits until the bridge has passed the snapshot. By then the broker should have every visible row.
func (o *Options) awaitBridge(ctx context.Context, frame *opening) error {
	w := o.wait()
	if o.Progress != nil {
		w.Progress = func(done, total int64) { o.Progress(StageWait, done, total) }
	}
	return halt.AwaitBridge(ctx, o.DB, frame.Conn, source.Moment{Snapshot: frame.Snapshot.XIDs, LSN: frame.lsn}, w)
}
