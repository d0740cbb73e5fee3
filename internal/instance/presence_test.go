package instance

import (
	"bytes"
	"context"
	"fmt"
	"strings"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/rs/zerolog"

	"github.com/walferry/walferry/internal/database"
	"github.com/walferry/walferry/internal/health/monitor"
	"github.com/walferry/walferry/internal/source"
	"github.com/walferry/walferry/internal/state"
	"github.com/walferry/walferry/internal/testkit/memstate"
)

// deployment runs instances on one store, in fake time.
type deployment struct {
	t  *testing.T
	db database.DB
}

func inDeployment(t *testing.T, test func(deployment)) {
	synctest.Test(t, func(t *testing.T) { test(deployment{t, database.DB{Store: &memstate.Store{}}}) })
}

// start returns a function that ends the instance. With ErrSucceeded it leaves its record, as a killed one does.
func (d deployment) start(edit func(*Presence)) (end func(error)) {
	p := &Presence{
		DB: d.db, Databases: 1, Process: ThisProcess("1", ""), Reloaded: func() Reload { return Reload{} },
		Status: func() monitor.Status {
			values, _ := d.db.Store.Read(d.t.Context()) // memory does not fail
			return monitor.Status{State: monitor.OnStandby, Local: monitor.Local{Stored: &monitor.Stored{SetUp: true, Instances: values}}}
		},
	}
	if edit != nil {
		edit(p)
	}
	ctx, cancel := context.WithCancelCause(d.t.Context())
	var running sync.WaitGroup
	running.Go(func() { p.Run(ctx) })
	<-time.After(time.Second)
	return func(cause error) { cancel(cause); running.Wait() }
}

func (d deployment) after(wait time.Duration, live, silent int) {
	d.t.Helper()
	<-time.After(wait)
	values, l, err := Read(d.t.Context(), d.db)
	if err != nil || len(l.Live()) != live || len(values) != live+silent || !state.Empty(values, d.db.CheckpointKey()) {
		d.t.Errorf("got %v, %v, want %d live and %d silent instances, and no state", l, err, live, silent)
	}
}

func TestRecordsAreBounded(t *testing.T) {
	inDeployment(t, func(d deployment) {
		for range 100 {
			d.start(nil)(ErrSucceeded)
			<-time.After(time.Minute)
		}
		end := d.start(nil)
		d.after(0, 1, maxSilent)
		d.after(forgetAfter+time.Minute, 1, 0)
		end(nil)
		d.after(0, 0, 0)
	})
}

func TestARestartAtTheSameAddressSilencesTheEarlierRecord(t *testing.T) {
	inDeployment(t, func(d deployment) {
		listens := func(p *Presence) { p.Process.Admin = "a:9400" }
		d.start(listens)(ErrSucceeded)
		defer d.start(func(p *Presence) {
			listens(p)
			p.Process.PID++
		})(nil)
		d.after(0, 1, 1)
	})
}

func TestARestartedContainerReplacesItsRecord(t *testing.T) {
	inDeployment(t, func(d deployment) {
		listens := func(p *Presence) { p.Process.Admin = "a:9400" }
		d.start(listens)(ErrSucceeded)
		defer d.start(listens)(nil)
		d.after(0, 1, 0)
	})
}

// hanging is a store whose writes ignore their context.
type hanging struct {
	state.Store
	over <-chan struct{}
}

func (h hanging) Notes() (state.Notes, error)               { return h, nil }
func (h hanging) Put(context.Context, string, []byte) error { <-h.over; return nil }
func (hanging) Close()                                      {}

func TestAStoreThatHangsDoesNotHoldUpAStop(t *testing.T) {
	inDeployment(t, func(d deployment) {
		end := d.start(func(p *Presence) { p.DB.Store = hanging{over: d.t.Context().Done()} })
		began := time.Now()
		end(nil)
		if got := time.Since(began); got > leaveTimeout {
			d.t.Errorf("the stop took %s of fake time, want at most %s", got, leaveTimeout)
		}
	})
}

func TestTheLogWarnsOnceOfDifferentConfigurations(t *testing.T) {
	inDeployment(t, func(d deployment) {
		var log bytes.Buffer
		end := d.start(func(p *Presence) { p.Log = zerolog.New(&log) })
		defer d.start(func(p *Presence) { p.Config = "other" })(nil)
		<-time.After(5 * time.Minute)
		end(nil)
		if strings.Count(log.String(), "different configurations") != 1 {
			d.t.Errorf("got %s, want one warning", &log)
		}
	})
}

func TestOnlyTheSourceMakesALeader(t *testing.T) {
	l := List{{Record: Record{Turn: "77", Status: monitor.Status{Role: "leader"}}}}
	for hold, want := range map[source.Hold]bool{{}: false, {Holder: "pid 78", Turn: "78"}: false, {Holder: "pid 77", Turn: "77"}: true} {
		if got := l.Speaker(&hold) != nil; got != want {
			t.Errorf("with %+v: got %t, want %t", hold, got, want)
		}
	}
}

func TestTheStoredFormat(t *testing.T) {
	l := parse(state.Values{
		"k/instance/1/A": []byte(`{"id":"A","host":"h","pid":7,"admin":"h:1","version":"1","config":"ab","turn":"77","written":"2026-01-01T00:00:00Z",
			"every_seconds":10,"reload":{"error":"no"},"bridge":{"state":"failed","seconds_behind":60},"later":1}`),
		"k/instance/1/B": []byte("not JSON"),
		"k/instance/2/C": []byte(`{"id":"C"}`),
	}, "k", nil, time.Date(2026, 1, 1, 0, 0, 20, 0, time.UTC))
	const want = "[pid 7 on h: halted, admin h:1, version 1, configuration ab]"
	if fmt.Sprint(l) != want || l[0].Status.Behind != 80 || !l[0].Reload.Failed() || l[0].Turn != "77" {
		t.Errorf("got %#v, want %s, 80 s behind", l, want)
	}
}
