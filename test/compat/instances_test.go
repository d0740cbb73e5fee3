package compat

import (
	"strings"
	"syscall"
	"testing"
)

// The release keeps no record of its instances, and is not disturbed by those of others.
func TestTheReleaseRunsBesideRecordedInstances(t *testing.T) {
	eachDeployment(t, func(d deployment, _ string) {
		d.ok(latest, "init")
		leader, standby := d.run(latest, "streaming"), d.run(today, "standby")
		contains(d.T, d.start(today, "reload").exits(1).output(), ": unchanged", "an earlier version needs SIGHUP")
		contains(d.T, d.ok(today, "status"), "the holder of the source is not listed")
		standby.signal(syscall.SIGKILL).wait() // its record stays
		leader.stop().exits(0)
		d.publish(latest, "a1")
		doctor := d.start(latest, "doctor")
		doctor.wait()
		if strings.Contains(doctor.output(), "stored values") {
			d.Errorf("the release cannot read a value: %s", doctor.output())
		}
		d.ok(latest, "drop", "--yes")
		d.exec("DELETE FROM outbox")
		d.ok(latest, "init")
	})
}
