package compat

import (
	"strings"
	"testing"
)

// record makes a release store a value of each format that the third release has.
func (d deployment) record(old *version) dump {
	d.fill(old)
	if d.source != "" {
		d.ok(old, "resume")
		d.ok(old, "switch-to-wal")
		d.ok(old, "pause", "--reason", "maintenance")
	}
	return d.dump()
}

func TestRecordedDeploymentsOpenWhole(t *testing.T) {
	eachDeployment(t, since(third), func(d deployment, old *version) {
		all := recordingOf(d.T, old, d.name, func() dump { return newDeployment(d.T, d.name).record(old) })

		d.ok(today, "init")
		d.publish(today, "a1")
		got, want := d.messages("walferry")[0], all.Streams["walferry"][0]
		for header := range want.Headers {
			varies := header == "walferry-position" || header == "walferry-time" || header == "Nats-Msg-Id"
			value := got.Headers.Get(header)
			if value == "" || !varies && value != want.Headers.Get(header) {
				d.Errorf("header %s: got %q, want %q", header, value, want.Headers.Get(header))
			}
		}
		if got.Subject != want.Subject || string(got.Data) != string(want.Data) {
			d.Errorf("got the message %s %s, want %s %s", got.Subject, got.Data, want.Subject, want.Data)
		}

		d.restore(all)
		d.deadLetters(today, "b1!", "b2")
		hasValues(d.T, d.ok(today, "dlq", "list", "--json"), "", d.ok(latest, "dlq", "list", "--json"))
		status, doctor := d.start(today, "status"), d.start(today, "doctor")
		status.Wait()
		doctor.Wait()
		contains(d.T, status.Output(), "maintenance")
		if strings.Contains(doctor.Output(), "stored values") {
			d.Errorf("doctor cannot read a value: %s", doctor.Output())
		}
	})
}
