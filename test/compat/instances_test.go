package compat

import (
	"strings"
	"syscall"
	"testing"
)

// The third release keeps no record of its instances, and is not disturbed by those of others.
func TestTheReleaseRunsBesideRecordedInstances(t *testing.T) {
	eachDeployment(t, thatRun(third), func(d deployment, old *version) {
		d.ok(old, "init")
		leader, standby := d.run(old, "streaming"), d.run(today, "standby")
		contains(d.T, d.start(today, "reload").exits(1).Output(), ": unchanged", "an earlier version needs SIGHUP")
		contains(d.T, d.ok(today, "status"), "the holder of the source is not listed")
		standby.signal(syscall.SIGKILL).Wait() // its record stays
		leader.stop().exits(0)
		d.publish(old, "a1")
		doctor := d.start(old, "doctor")
		doctor.Wait()
		if strings.Contains(doctor.Output(), "stored values") {
			d.Errorf("the release cannot read a value: %s", doctor.Output())
		}
		d.ok(old, "drop", "--yes")
		d.exec("DELETE FROM outbox")
		d.ok(old, "init")
	})
}
