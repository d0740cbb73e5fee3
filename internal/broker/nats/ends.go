package nats

import (
	"context"
	"fmt"
	"strings"

	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/route"
)

// Ends returns the next sequence of its stream for each subject. A pattern with * finds only the subjects that have messages.
func (r *reader) Ends(ctx context.Context, patterns []string) (broker.Offsets, error) {
	ends := broker.Offsets{}
	for _, pattern := range patterns {
		filter := filterOf(pattern)
		if !isSubject(filter) || strings.ContainsAny(pattern, " \t\r\n>") {
			continue
		}
		streams, err := r.streams(ctx, filter)
		if err != nil {
			return nil, err
		}
		for _, info := range streams {
			name, subjects := info.Config.Name, []string{pattern}
			if filter != pattern {
				if subjects, err = r.subjects(ctx, name, filter); err != nil {
					return nil, err
				}
			}
			for _, subject := range subjects {
				if config.IllegalSubject(subject) == "" && route.Allows([]string{pattern}, subject) {
					ends[broker.Partition{Topic: subject}], r.streamOf[subject] = int64(info.State.LastSeq)+1, name
				}
			}
		}
	}
	return ends, nil
}

// subjects returns the subjects of a filter that have messages in a stream.
func (c *Conn) subjects(ctx context.Context, stream, filter string) (all []string, err error) {
	for {
		var page struct {
			Total int
			State struct{ Subjects map[string]uint64 }
		}
		if err := c.call(ctx, "STREAM.INFO."+stream, map[string]any{"subjects_filter": filter, "offset": len(all)}, &page); err != nil {
			return nil, fmt.Errorf("list the subjects of stream %s: %w", stream, err)
		}
		for subject := range page.State.Subjects {
			all = append(all, subject)
		}
		if len(page.State.Subjects) == 0 || len(all) >= page.Total {
			return all, nil
		}
	}
}
