package saga

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"strings"
	"testing"
	"time"

	"github.com/jackc/pgx/v5"
	"github.com/jackc/pgx/v5/pgxpool"

	"github.com/walferry/walferry/consume/event"
	"github.com/walferry/walferry/consume/subscribe"
	"github.com/walferry/walferry/outbox"
)

func errorOf[T any](_ T, err error) error { return err }

// The pool has no server and the transaction is nil, so each mistake must be found before a statement.
func TestBadInput(t *testing.T) {
	type data = map[string]string
	writer, writerErr := outbox.New(outbox.Config{})
	e, engineErr := NewEngine(Config{DB: new(pgxpool.Pool), Outbox: writer, Router: new(subscribe.Router)})
	good := Step{Name: "a", To: "x", Timeout: time.Second, Pivot: true}
	c, err := Define(e, Definition[data]{Name: "taken", Steps: []Step{good}})
	if err := errors.Join(writerErr, engineErr, err); err != nil {
		t.Fatal(err)
	}
	ctx := t.Context()
	define := func(name string, steps ...Step) error {
		return errorOf(Define(e, Definition[data]{Name: name, Steps: steps}))
	}
	action := func(context.Context, pgx.Tx, *data) error { return nil }
	for want, err := range map[string]error{
		"are required":           errorOf(NewEngine(Config{})),
		"must be a pool":         errorOf(NewEngine(Config{DB: new(pgx.Conn), Outbox: writer})),
		"at least an hour":       errorOf(NewEngine(Config{DB: e.cfg.DB, Outbox: writer, KeepBarriers: 90})),
		"need Config.Router":     errorOf(Define(new(Engine), Definition[data]{})),
		"has taken already":      define("taken", good),
		`Name "a.b"`:             define("a.b", good),
		"0 steps":                define("s"),
		"33 steps":               define("s", make([]Step, 33)...),
		"has the name a":         define("s", good, good),
		"only one step":          define("s", good, Step{Name: "b", Pivot: true}),
		"To must be":             define("s", Step{Name: "a"}),
		"Timeout is 30ns":        define("s", Step{Name: "a", To: "x", Timeout: 30}),
		"int is none":            errorOf(Define(e, Definition[int]{Name: "s", Steps: []Step{good}})),
		"unsupported type":       errorOf(Define(e, Definition[struct{ C chan int }]{Name: "s", Steps: []Step{good}})),
		"Do is required":         errorOf(Serve(e, Participant[data]{Saga: "s", Step: "a"})),
		"TCC needs":              errorOf(Serve(e, Participant[data]{Saga: "s", Step: "a", Do: action, Hold: time.Hour})),
		`Step ""`:                errorOf(Serve(e, Participant[data]{Saga: "s", Do: action})),
		"the ID must be":         errorOf(c.Start(ctx, nil, "a\x00", data{})),
		"must be a JSON object":  errorOf(c.Start(ctx, nil, "1", nil)),
		"the limit is 262144":    errorOf(c.Start(ctx, nil, "1", data{"a": strings.Repeat("x", maxDataBytes)})),
		"the note must be":       c.Cancel(ctx, nil, "1", ""),
		"NotYet got 0s":          NotYet(0),
		"exactly one of":         e.Schedule(ctx, nil, Timer{Name: "t", After: 1, Every: 1}),
		"at least a second":      e.Schedule(ctx, nil, Timer{Name: "t", Every: -time.Hour}),
		"must have no ID":        e.Schedule(ctx, nil, Timer{Name: "t", After: 1, Event: outbox.Event{ID: outbox.NewID()}}),
		"aggregatetype is empty": e.Schedule(ctx, nil, Timer{Name: "t", After: 1}),
		"the state is none":      errorOf(e.List(ctx, Filter{State: "done"})),
		"an earlier page":        errorOf(e.List(ctx, Filter{After: "x"})),
	} {
		if !strings.Contains(fmt.Sprint(err), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}

func FuzzMessages(f *testing.F) {
	const about = `{"version":1,"saga":"model","id":"1","started":"2026-01-02T03:04:05.678Z","step":"0","action":"do",`
	for _, seed := range []string{about + `"result":"done","changes":{"a":1}}`, about + `"result":"undone"}`, about + `"result":"given_up"}`, about + `"kind":"pivot","data":{}}`, `null`} {
		f.Add([]byte(seed))
	}
	f.Fuzz(func(t *testing.T, data []byte) {
		_, commandErr := readCommand(event.Event{Type: "model.0.do", Data: data})
		r, replyErr := readReply(event.Event{Type: "model.reply", Data: data})
		_, noticeErr := readNotice(event.Event{Type: "model.timeout", Data: data})
		for _, err := range []error{commandErr, replyErr, noticeErr} {
			if err != nil && !isDeadLetter(err) {
				t.Fatalf("got %v, want a permanent error", err)
			}
		}
		row := sagaRow{progress: newWorld(t, "s").progress, data: []byte(`{}`), started: r.Started}
		if replyErr != nil || new(Coordinator[struct{ A int }]).apply(&row, r) != nil {
			return
		}
		if !json.Valid(row.data) || (row.state() == Completed) != (r.Result == Done) {
			t.Errorf("got state %s and data %s after the result %s", row.state(), row.data, r.Result)
		}
	})
}

func FuzzFilter(f *testing.F) {
	f.Add("saga=a&state=stuck&older_than=1h&limit=5&after=eyJTYWdhIjoiYSIsIklEIjoiMSJ9")
	f.Add("saga=%00")
	f.Fuzz(func(t *testing.T, query string) {
		filter, err := parseFilter(query)
		after, cursorErr := parseCursor(filter.After)
		if errors.Join(err, cursorErr, filter.check()) != nil {
			return
		}
		if text := filter.Saga + string(filter.State) + after.Saga + after.ID; clip(text) != text {
			t.Errorf("got %q, want only text that Postgres accepts", text)
		}
	})
}
