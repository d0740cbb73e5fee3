package schema

import (
	"slices"
	"strings"

	"github.com/emicklei/proto"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/internal/route"
)

// index returns the message indexes for a frame: the place of the event's message in schema s. It may differ from version to version.
func (l *lookup) index(s sr.SubjectSchema) ([]int, error) {
	const serialize = "let a serializer of the registry write the payloads, and set schema.framed"
	file, err := proto.NewParser(strings.NewReader(s.Schema.Schema)).Parse()
	if err != nil {
		return nil, halt(serialize, "version %d of subject %q cannot be parsed: %.200v", s.Version, l.shown, err)
	}
	if l.Message == "" {
		if n := len(messages(file.Elements)); n != 1 {
			return nil, halt("name the message in schema.message", "version %d of subject %q has %d messages", s.Version, l.shown, n)
		}
		return []int{0}, nil
	}
	name := strings.ReplaceAll(l.Message, typePlaceholder, string(l.eventType))
	switch index, ambiguous := find(file, name); {
	case ambiguous:
		return nil, halt(serialize, "message %s of subject %q is nested after a map or a group, so its index is ambiguous", l.Message, l.shown)
	case index != nil:
		return index, nil
	case name != l.Message:
		return nil, route.Reject(route.Format, "its version of subject %q has no message for its type", l.shown)
	}
	return nil, halt("correct schema.message", "version %d of subject %q has no message %s", s.Version, l.shown, l.Message)
}

// find returns the indexes of a message, or nil. Its name may begin with the package. The indexes are ambiguous if a map or a group precedes
// a nested message: these count as messages in a compiled schema, but not in its text.
func find(file *proto.Proto, name string) (index []int, ambiguous bool) {
	elements := file.Elements
	for _, e := range elements {
		if p, ok := e.(*proto.Package); ok {
			name = strings.TrimPrefix(name, p.Name+".")
		}
	}
	for part := range strings.SplitSeq(name, ".") {
		all := messages(elements)
		i := slices.IndexFunc(all, func(m *proto.Message) bool { return m.Name == part })
		if i < 0 {
			return nil, false
		}
		before := elements[:slices.Index(elements, proto.Visitee(all[i]))]
		index, elements, ambiguous = append(index, i), all[i].Elements, ambiguous || slices.ContainsFunc(before, impliesMessage)
	}
	return index, ambiguous
}

func messages(elements []proto.Visitee) (all []*proto.Message) {
	for _, e := range elements {
		if m, ok := e.(*proto.Message); ok && !m.IsExtend {
			all = append(all, m)
		}
	}
	return all
}

// impliesMessage reports whether the compiler makes a message for e, beside those that are declared next to e.
func impliesMessage(e proto.Visitee) bool {
	switch e := e.(type) {
	case *proto.MapField, *proto.Group:
		return true
	case *proto.Oneof:
		return slices.ContainsFunc(e.Elements, impliesMessage)
	case *proto.Message:
		return e.IsExtend && slices.ContainsFunc(e.Elements, impliesMessage)
	}
	return false
}
