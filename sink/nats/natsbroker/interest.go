package natsbroker

import (
	"cmp"
	"context"
	"fmt"
	"slices"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

// anySubject stands for a subject that a mapping has changed.
const anySubject = ">"

// maxUsed limits the subjects that a sink remembers of a stream with interest retention.
const maxUsed = 1024

// usage has the subjects that a sink has sent to a stream with interest retention. Beyond maxUsed, the filters of their consumers stand for them.
type usage struct {
	mu       sync.Mutex
	subjects map[string]bool
}

// keeps reports whether a consumer wants a subject. What a transform or a mapping makes of it is not worked out, so then consumers must want all.
func (t *target) keeps(subject string) bool {
	switch {
	case t.Config.SubjectTransform != nil:
		return anyCovers(t.wanted, ">")
	case subject == anySubject:
		return !slices.ContainsFunc(t.Config.Subjects, func(filter string) bool { return !anyCovers(t.wanted, filter) })
	}
	return anyCovers(t.wanted, subject)
}

// use notes that a message goes to a subject.
func (t *target) use(subject string) {
	if t == nil || t.Config.Retention != jetstream.InterestPolicy {
		return
	}
	t.used.mu.Lock()
	defer t.used.mu.Unlock()
	switch i := slices.IndexFunc(t.wanted, func(filter string) bool { return covers(filter, subject) }); {
	case i < 0 || !t.takes(subject):
		subject = anySubject
	case len(t.used.subjects) >= maxUsed:
		subject = t.wanted[i]
	}
	t.used.subjects[subject] = true
}

// unwanted returns the subjects in use that have lost their last consumer, if the stream has got messages meanwhile.
func unwanted(before, now *target) (subjects []string) {
	if before == nil || now == nil || now.Config.Retention != jetstream.InterestPolicy || now.end.last.Load() <= before.State.LastSeq {
		return nil
	}
	if before.Config.Retention != jetstream.InterestPolicy && !now.keeps(anySubject) { // the subjects were not noted
		return []string{anySubject}
	}
	before.used.mu.Lock()
	defer before.used.mu.Unlock()
	for subject := range before.used.subjects {
		if before.keeps(subject) && !now.keeps(subject) {
			subjects = append(subjects, subject)
		}
	}
	return subjects
}

// wanted returns the filters of a stream's consumers.
func (c *Conn) wanted(ctx context.Context, stream string) (filters []string, err error) {
	for offset := 0; ; {
		var page struct {
			Total     int
			Consumers []jetstream.ConsumerInfo
		}
		if err := c.call(ctx, "CONSUMER.LIST."+stream, map[string]int{"offset": offset}, &page); err != nil {
			return nil, fmt.Errorf("list the consumers of stream %s: %w", stream, err)
		}
		for _, consumer := range page.Consumers {
			if cfg := &consumer.Config; len(cfg.FilterSubjects) > 0 {
				filters = append(filters, cfg.FilterSubjects...)
			} else {
				filters = append(filters, cmp.Or(cfg.FilterSubject, ">"))
			}
		}
		if offset += len(page.Consumers); offset >= page.Total || len(page.Consumers) == 0 {
			return filters, nil
		}
	}
}
