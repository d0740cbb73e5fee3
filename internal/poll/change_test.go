package poll

import (
	"maps"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/testkit/walsender"
)

// After a change, Check asks in turn whether pending rows would count as sent, whether they would be left alone, and whether sent ones would be pending.
func TestAnotherWayOfProgressMustFitTheRows(t *testing.T) {
	yes, no := walsender.Answer(true), walsender.Answer(false)
	for name, c := range map[string]struct {
		answers    []walsender.Result
		want, says string
	}{
		"all rows fit":              {[]walsender.Result{no}, "passes", ""},
		"pending rows look sent":    {[]walsender.Result{yes, no}, "refuses", "would count as sent"},
		"pending rows are left":     {[]walsender.Result{no, yes, no}, "gap", "left alone"},
		"sent rows look pending":    {[]walsender.Result{no, no, yes}, "gap", "published again"},
		"the former column is gone": {[]walsender.Result{failure("42703")}, "gap with doubts", "cannot be read any more"},
		"Postgres does not tell":    {[]walsender.Result{failure("57014")}, "refuses", "57014"},
	} {
		r := newRig(t, "by: status")
		record := r.record()
		r.Tables[0].Progress.Pending = []string{"new"}
		r.on("select exists (select from", c.answers...)
		if err := r.Check(t.Context(), r.conn, &record, nil); verdict(err) != c.want || err != nil && !strings.Contains(err.Error(), c.says) {
			t.Errorf("%s: got %q (%v), want %q with %q", name, verdict(err), err, c.want, c.says)
		}
	}
}

func TestTheFormerWayFollowsARenamedColumn(t *testing.T) {
	r := newRig(t, "by: status")
	table, place := &r.Tables[0], r.record().Places[outbox]
	table.Progress = config.ProgressOptions{By: config.ByDelete}
	table.Columns = map[string]Column{"state": {Number: 4}, "status": {Number: 5}}
	if got, want := table.At(place).formerly().Pending(), `(t."state" = 'pending')`; got != want {
		t.Errorf("got %s, want %s", got, want)
	}
	table.OID++ // in a copy of the table, the numbers of columns mean nothing
	if got, want := table.At(place).formerly().Pending(), `(t."status" = 'pending')`; got != want {
		t.Errorf("in a copy: got %s, want %s", got, want)
	}
}

func TestProgressFollowsARenamedTable(t *testing.T) {
	r := newRig(t, "")
	own, other := Place{SystemID: "7", OID: 100, Done: "20:20:"}, Place{SystemID: "7", OID: 200, Done: "90:90:"}
	places := Places{"public.before": own, outbox: other, "public.elsewhere": {SystemID: "8", OID: 100}}
	r.follow(places)
	names, want := slices.Sorted(maps.Keys(places)), []string{"public.elsewhere", outbox, outbox + "/200"}
	if !slices.Equal(names, want) || places[outbox].Done != own.Done || places[outbox+"/200"].Done != other.Done {
		t.Errorf("got %+v, want the progress of OID 100 under %s, and the other two kept", places, outbox)
	}
}

func TestATableMayLeaveOnlyWithoutPendingRows(t *testing.T) {
	for want, pending := range map[string]bool{"passes": false, "gap": true} {
		r := newRig(t, "")
		record := r.record()
		left := record.Places[outbox]
		left.OID = 200
		record.Places["public.left"] = left
		r.on("select nspname, relname from", walsender.Answer("public", "left"))
		r.on(`select exists (select from "public"."left"`, walsender.Answer(pending))
		if err := r.Check(t.Context(), r.conn, &record, nil); verdict(err) != want {
			t.Errorf("with pending rows: %t: got %q (%v), want %q", pending, verdict(err), err, want)
		}
	}
}
