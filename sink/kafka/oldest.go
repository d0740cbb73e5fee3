package kafka

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/route"
)

// The client repeats a record without end, and reports none of its attempts. So the Sink looks at the oldest record at intervals.
const (
	watchEvery  = 2 * time.Second
	waitingFrom = 10 * time.Second // longer than the election of a leader
)

// pending describes a record that the client has not finished.
type pending struct {
	number    uint64 // 0 if there is no such record
	ref       route.EventRef
	committed time.Time
	isLetter  bool
}

// watch numbers a record that the client is about to get. The first one starts watchOldest.
func (k *Sink) watch(ctx context.Context, r *record) {
	if k.produced == 0 {
		watching, stop := context.WithCancel(context.WithoutCancel(ctx))
		k.endWatch = stop
		go k.watchOldest(watching)
	}
	k.produced++
	r.number.Store(k.produced)
}

// watchOldest calls Config.Waiting until ctx ends.
func (k *Sink) watchOldest(ctx context.Context) {
	ticker := time.NewTicker(watchEvery)
	defer ticker.Stop()
	var number uint64
	var since time.Time
	for {
		select {
		case <-ticker.C:
		case <-ctx.Done():
			return
		}
		oldest := k.records.oldest()
		isEvent := oldest.number != 0 && !oldest.isLetter
		queueMoves := k.flight != nil && k.flight.dequeued.Swap(false) // partitions take turns, so the oldest record may be the last to go
		switch {
		case oldest.number != number:
			number = oldest.number
			since = time.Now()
			k.cfg.Waiting(nil, time.Time{})
		case queueMoves:
			since = time.Now()
		case isEvent && time.Since(since) >= waitingFrom:
			k.cfg.Waiting(&oldest.ref, oldest.committed)
		}
	}
}
