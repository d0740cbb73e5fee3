package compat

import (
	"encoding/json"
	"fmt"
	"strings"
	"testing"
)

// During an upgrade, the command of either version lists the instances of both, and makes them reload.
func TestInstancesOfTwoVersionsReloadEachOther(t *testing.T) {
	eachReleaseFrom(t, fourth, func(t *testing.T, old *version) {
		for _, name := range []string{"wal-jetstream", "status-postgres"} {
			t.Run(name, func(t *testing.T) {
				t.Parallel()
				newDeployment(t, name).reloadTogether(old)
			})
		}
	})
}

func (d deployment) reloadTogether(old *version) {
	d.ok(old, "init")
	leader := d.run(old, "streaming")
	standby := d.run(today, "standby")
	d.admin = "" // so that the commands know an instance only by its stored record
	for _, v := range []*version{old, today} {
		leader.await("both instances in the status of "+v.name, func() bool {
			status := d.start(v, "status", "--json")
			status.Wait()
			return len(texts(status.Stdout(), "[].instances[].id")) == 2
		})
		reload := d.start(v, "reload", "--json", "--timeout", "1m").exits(0)
		if got := strings.Count(reload.Stdout(), `"unchanged"`); got != 2 {
			d.Errorf("reload of %s: got %d answers, want 2", v.name, got)
		}
		contains(d.T, reload.Stdout(), fmt.Sprint(leader.PID()), fmt.Sprint(standby.PID()))
	}
}

// recordInstance leaves the record of a killed instance, and the request that it has answered.
func recordInstance(t *testing.T, old *version) stateRecording {
	w := newWorld(t)
	w.ok(old, "init")
	bridge := w.run(old, "streaming")
	w.insert("a1")
	w.awaitConfirmed(bridge)
	w.ok(old, "reload")
	bridge.Kill()
	return w.recordState()
}

func TestRecordedInstanceIsListedAndItsReloadAnswered(t *testing.T) {
	eachOf(t, since(fourth), func(t *testing.T, old *version) {
		r := recordingOf(t, old, "instance", func() stateRecording { return recordInstance(t, old) })
		w := newWorld(t)
		w.ok(today, "init")
		instances := r.values(t, "/instance/1/")
		w.storeAll(instances)
		status := w.start(today, "status", "--json")
		status.Wait() // no bridge runs
		for _, value := range instances {
			hasValues(t, status.Stdout(), "[].instances[]", value)
		}

		bridge := w.run(today, "streaming")
		own := func() (found ownRecord) {
			for key, value := range w.state() {
				if strings.HasPrefix(key, "/instance/1/") && instances[key] == "" {
					check(t, json.Unmarshal([]byte(value), &found))
				}
			}
			return found
		}
		bridge.await("its record", func() bool { return own().ID != "" })
		request := r.values(t, "/reload/1")["/reload/1"]
		w.store("/reload/1", strings.ReplaceAll(request, texts(request, ".instances[]")[0], own().ID))
		bridge.await("the answer to the request", func() bool { return own().Reload.Request == texts(request, ".id")[0] })
	})
}

// ownRecord is a part of what an instance stores.
type ownRecord struct {
	ID     string
	Reload struct{ Request string }
}
