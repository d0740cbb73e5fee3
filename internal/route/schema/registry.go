package schema

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"net/url"
	"slices"
	"strings"

	"github.com/emicklei/proto"
	"github.com/twmb/franz-go/pkg/sr"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/route"
)

// ErrUnavailable means that the registry did not answer, or reported a failure of its own. A later attempt may succeed.
var ErrUnavailable = errors.New("the schema registry is unavailable")

// Error reports a mistake in the configuration or in the registry. All similar events would fail too, so no policy makes dead letters of them.
type Error struct {
	route.EventRef
	Reason, Hint string
}

func halt(hint, format string, args ...any) error {
	return &Error{Reason: fmt.Sprintf(format, args...), Hint: hint}
}

// Why returns the reason that the event cannot be published.
func (e *Error) Why() string { return e.Reason }

func (e *Error) Error() string {
	if e.Topic == "" {
		return e.Reason
	}
	return fmt.Sprintf("an event cannot be published to topic %q: %s", e.Topic, e.Reason)
}

const register = "register the schema, or correct schema.subject and schema.version"

// lookup is the search for one frame.
type lookup struct {
	Config
	query
	client  *sr.Client
	subject string
	shown   string // the subject for errors: {type} is not replaced, because the type is a value of the event
}

// schema returns the schema that the payload was written with.
func (l *lookup) schema(ctx context.Context) (s sr.SubjectSchema, err error) {
	// Ask for the subject first. If asked for a version of a missing subject, Apicurio says that the version is missing.
	versions, err := l.client.SubjectVersions(ctx, l.subject)
	switch {
	case hasCode(err, sr.ErrSubjectNotFound):
		err = l.missingSubject(ctx)
	case err != nil:
		err = explain(ctx, err)
	case l.Framed:
		l.version, err = l.versionOfFrame(ctx, versions)
	case slices.Contains(versions, l.version):
	case l.version == l.Version:
		err = halt(register, "subject %q of the schema registry has no version %d", l.shown, l.Version)
	default:
		err = route.Reject(route.Format, "subject %q of the schema registry does not have the event's version", l.shown)
	}
	if err != nil {
		return s, err
	}
	if s, err = l.client.SchemaByVersion(ctx, l.subject, l.version); err != nil {
		return s, explain(ctx, err)
	}
	if l.Protobuf && s.Type == sr.TypeProtobuf || !l.Protobuf && s.Type == sr.TypeAvro {
		return s, nil
	}
	return s, halt("correct schema.type or schema.subject", "version %d of subject %q has the schema type %s", s.Version, l.shown, s.Type)
}

// missingSubject blames the event only if its type is part of the subject, and other types do have subjects.
func (l *lookup) missingSubject(ctx context.Context) error {
	if l.subject == l.shown {
		return halt(register, "the schema registry has no subject %q", l.shown)
	}
	if _, err := matching(ctx, l.client, l.shown); err != nil {
		return err
	}
	return route.Reject(route.Format, "the schema registry has no subject %q for the event's type", l.shown)
}

// matching returns the subjects that match a pattern in which * and {type} stand for any text. They are those of the pattern's context, and
// name it as the pattern does. It fails if there is none.
func matching(ctx context.Context, client *sr.Client, pattern string) (subjects []string, err error) {
	prefix, wild := splitSubject(strings.ReplaceAll(pattern, typePlaceholder, "*"))
	wanted := contextName(cmp.Or(prefix, contextOfURL(client)))
	if prefix != "" {
		ctx = sr.WithParams(ctx, sr.SubjectPrefix(":*:")) // all contexts, whichever the URL names
	}
	all, err := client.Subjects(ctx)
	if err != nil {
		return nil, explain(ctx, err)
	}
	for _, subject := range all {
		switch named, name := splitSubject(subject); {
		case !decode.Match(wild, name):
		case contextName(named) == wanted:
			subjects = append(subjects, prefix+name)
		case named != "" && decode.Match(wanted, contextName(named)):
			subjects = append(subjects, subject)
		}
	}
	if len(subjects) == 0 {
		return nil, halt(register, "the schema registry has no subject %q", pattern)
	}
	return subjects, nil
}

// versionOfFrame returns the version of the subject that has the ID in the payload's frame.
func (l *lookup) versionOfFrame(ctx context.Context, versions []int) (int, error) {
	if id, _, _ := wire.DecodeID(l.frame); 0 < id && id <= math.MaxInt32 { // to other numbers, a registry answers as to a wrong URL
		uses, err := l.client.SchemaVersionsByID(sr.WithParams(ctx, sr.Subject(l.subject)), id) // the subject tells the context of the ID
		if err != nil && !hasCode(err, sr.ErrSchemaNotFound) {
			return 0, explain(ctx, err)
		}
		name := l.subject
		named := func(use sr.SubjectVersion) bool { return use.Subject == name }
		if len(uses) > 0 && len(versions) > 0 && !slices.ContainsFunc(uses, named) {
			s, err := l.client.SchemaByVersion(ctx, l.subject, slices.Max(versions)) // it has the registry's own name for the subject
			if err != nil {
				return 0, explain(ctx, err)
			}
			name = s.Subject
		}
		if i := slices.IndexFunc(uses, named); i >= 0 {
			return uses[i].Version, nil
		}
	}
	return 0, route.Reject(route.Format, "the schema ID in its payload is not one of subject %q", l.shown)
}

func hasCode(err error, code *sr.Error) bool {
	e, ok := errors.AsType[*sr.ResponseError](err)
	return ok && e.ErrorCode == code.Code
}

// explain converts the error of a request. It leaves out the URL and the answer's text, which may contain the type of an event.
func explain(ctx context.Context, err error) error {
	if ctx.Err() != nil {
		return context.Cause(ctx)
	}
	if e, ok := errors.AsType[*url.Error](err); ok {
		return fmt.Errorf("%w: %w", ErrUnavailable, e.Err)
	}
	switch e, ok := errors.AsType[*sr.ResponseError](err); {
	case !ok:
		return fmt.Errorf("%w: its answer is incomplete, or is not the JSON of a registry", ErrUnavailable)
	case e.StatusCode >= http.StatusInternalServerError, e.StatusCode == http.StatusTooManyRequests, e.StatusCode == http.StatusRequestTimeout:
		return fmt.Errorf("%w: HTTP status %d", ErrUnavailable, e.StatusCode)
	case e.StatusCode == http.StatusUnauthorized, e.StatusCode == http.StatusForbidden:
		return halt("check the credentials in schema_registry, and their right to read subjects",
			"the schema registry denies access with HTTP status %d", e.StatusCode)
	default:
		return halt("check schema_registry.url: with /subjects appended, it must list the subjects",
			"the schema registry answers with HTTP status %d and error code %d", e.StatusCode, e.ErrorCode)
	}
}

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
