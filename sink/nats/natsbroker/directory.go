package natsbroker

import (
	"context"
	"time"

	"github.com/walferry/walferry/internal/route"
)

// knownFor is how long an answer about streams is used where a newer one might differ.
const knownFor = time.Second

// directory finds the stream of a subject. Each key may have its own subject, so requests and memory grow only with the number of streams.
// It is not safe for concurrent use.
type directory struct {
	conn     *Conn
	patterns []string             // of the topics that are expected
	subjects map[string][]string  // the filters of each known stream
	listed   map[string]time.Time // when all streams of a pattern's filter were read
}

// find returns the name of the stream that takes a subject, or "".
func (d *directory) find(ctx context.Context, subject string) (string, error) {
	name := d.match(subject)
	if name != "" {
		return name, nil
	}
	family := d.family(subject)
	if time.Since(d.listed[family]) < knownFor {
		return "", nil
	}
	// Other streams are read only if necessary, because they may be offline.
	err := d.load(ctx, subject)
	if err == nil && d.match(subject) == "" {
		err = d.load(ctx, family)
		if err == nil {
			d.listed[family] = time.Now()
		}
	}
	return d.match(subject), err
}

// match looks only at the known streams. The subjects of an account's streams never overlap.
func (d *directory) match(subject string) string {
	for name, filters := range d.subjects {
		if anyCovers(filters, subject) {
			return name
		}
	}
	return ""
}

// family returns a filter for a subject and for the others of its pattern.
func (d *directory) family(subject string) string {
	for i, pattern := range d.patterns {
		if route.Allows(d.patterns[i:i+1], subject) {
			return filterOf(pattern)
		}
	}
	return ">"
}

func (d *directory) load(ctx context.Context, filter string) error {
	streams, err := d.conn.streams(ctx, filter)
	for _, info := range streams {
		d.subjects[info.Config.Name] = info.Config.Subjects
	}
	return err
}
