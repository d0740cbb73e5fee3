package find

import (
	"bytes"
	"context"
	"errors"
	"math"
	"slices"
	"strings"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/delivery"
	"github.com/walferry/walferry/internal/publish/deadletter"
	"github.com/walferry/walferry/internal/route"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/table"
)

// keyBudget is how many of the newest records are read for a key, unless Since or All ask for more.
const keyBudget = 100_000

// narrow restricts a query to the rows that are looked for. See table.Snapshot.WithID.
func (r *run) narrow(ctx context.Context, s *table.Snapshot, q table.Query) (_ table.Query, possible bool, _ error) {
	if r.byKey {
		q, err := table.WithKey(ctx, s, q, r.Key)
		return q, true, err
	}
	return s.WithID(ctx, q, r.ID)
}

// hasKey reports whether ev has the key, and is not for another topic than those asked for.
func (r *run) hasKey(router *route.Router, ev *decode.Event) bool {
	if key, _ := router.Key(ev); key == nil || !bytes.Equal(key, r.Key) {
		return false
	}
	topic, err := router.Topic(ev)
	return err != nil || len(r.Topics) == 0 || route.Allows(r.Topics, topic)
}

func (r *run) wantsLetter(opener *delivery.Opener, router *route.Router, l *state.Letter) bool {
	if !r.byKey {
		return deadletter.HasID(l, r.ID)
	}
	for ev := range opener.Events(l) { //nolint:errcheck // an event that is broken has a key too
		if ev != nil && r.hasKey(router, ev) {
			return true
		}
	}
	return false
}

// makeRoom removes the oldest event of the same origin as e, if the report has enough of them: rows, records without a row, or dead letters.
func (r *run) makeRoom(e *Event) {
	var alike []int
	for i, other := range r.report.Events {
		if (other.Table == "") == (e.Table == "") && (e.Table != "" || (other.Letter == nil) == (len(e.Records) > 0)) {
			alike = append(alike, i)
		}
	}
	if len(alike) == maxEvents {
		r.note("the key has more events", errors.New("only the latest are shown"))
		r.report.Events = slices.Delete(r.report.Events, alike[0], alike[0]+1)
	}
}

// readKey adds the records of the key to their events. Those without a row become events, which are listed first, because old rows are deleted first.
func (r *run) readKey(ctx context.Context) {
	name := r.DB.Broker.Traits().Name
	if _, ok := r.DB.Broker.(broker.Readable); !ok {
		r.note("events without a row are not shown", errors.New(name+" cannot be read back"))
		return
	}
	known := len(r.report.Events)
	if err := newSearch(r, &Event{}).scanKey(ctx); err != nil {
		r.note(name+" cannot be read", err)
	}
	r.report.Events = slices.Concat(r.report.Events[known:], r.report.Events[:known])
}

func (s *search) scanKey(ctx context.Context) (err error) {
	ctx, cancel := context.WithCancel(ctx)
	defer cancel()
	if s.reader, err = s.DB.NewReader(ctx, broker.Patience{Timeout: s.Timeout, Samples: !s.All}); err != nil {
		return err
	}
	defer s.reader.Close()
	partitions, others, err := s.partitions(ctx)
	if s.All {
		partitions = append(partitions, others...)
	}
	s.visit = func(k *broker.Stored) {
		if k.Key != nil && bytes.Equal(k.Key, s.Key) && s.namer.Ours(&k.Message) {
			s.assign(ctx, k)
		}
	}
	for i := 0; i < len(partitions) && err == nil; i++ {
		p, from := partitions[i], int64(0)
		if !s.All && s.Since.IsZero() {
			from = s.ends[p] - int64(max(leastWindow, keyBudget/len(partitions)))
		}
		if from > s.starts[p] {
			s.note("only the latest records were read", errors.New("--since or --all finds older events whose rows are deleted"))
		}
		_, err = s.read(ctx, p, s.Since, from, math.MaxInt)
	}
	return err
}

// assign adds a record to the event that it is of, or to a new one.
func (s *search) assign(ctx context.Context, k *broker.Stored) {
	of := *s
	for _, of.event = range s.report.Events {
		s.ID = of.event.ID
		if (of.event.Topic == k.Topic || of.event.Topic == "" && !of.event.state.Withheld()) && of.matches(k) {
			of.keep(k)
			return
		}
	}
	of.event = &Event{ID: strings.Trim(string(k.ID()), `"`)}
	if !of.isForeign(ctx, k) {
		of.keep(k)
		s.add(of.event)
	}
}
