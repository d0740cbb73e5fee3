package natsbroker

import (
	"fmt"
	"slices"
	"sync"

	"github.com/nats-io/nats.go/jetstream"
)

// target is a stream as it was when the sink last looked. It does not change.
type target struct {
	*jetstream.StreamInfo
	wanted []string // with interest retention, the filters of its consumers
	end    *end
	*experience
}

func (t *target) name() string {
	if t == nil {
		return ""
	}
	return t.Config.Name
}

func (t *target) takes(subject string) bool { return anyCovers(t.Config.Subjects, subject) }

func (t *target) tooSmallFor(size int) bool {
	return t != nil && t.Config.MaxMsgSize > 0 && size > int(t.Config.MaxMsgSize)
}

// refuses returns why a message must not be sent to a subject yet, or "".
func (t *target) refuses(subject string) string {
	switch {
	case t == nil: // the account may map it to the subject of a stream
	case t.Config.NoAck:
		return fmt.Sprintf("stream %s acknowledges nothing: turn no_ack off", t.Config.Name)
	case t.Config.Retention == jetstream.InterestPolicy && !t.keeps(subject):
		return fmt.Sprintf("stream %s has interest retention and no consumer for subject %s, so it would drop the event: create a consumer", t.Config.Name, subject)
	}
	return ""
}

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
