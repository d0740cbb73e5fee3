package config

import (
	"reflect"
	"strings"
	"testing"
)

func polled(database, table, top string) string {
	return "databases: [{name: my-shop, dsn: 'postgres://w@127.0.0.1/shop', source: poll, " + database +
		"outbox: [{table: outbox, " + table + "}]}]\nkafka: {brokers: '127.0.0.1:9092'}\n" + top
}

func TestProgressHasDefaults(t *testing.T) {
	for keys, want := range map[string]ProgressOptions{
		"":                                  {By: BySnapshot, Column: "xid"},
		"by: status":                        {By: ByStatus, Column: "status", Pending: []string{"pending"}, Sent: "sent"},
		"by: status, pending: 0, sent: 1":   {By: ByStatus, Column: "status", Pending: []string{"0"}, Sent: "1"},
		"by: status, null_is_pending: true": {By: ByStatus, Column: "status", NullIsPending: true, Sent: "sent"},
		"by: boolean":                       {By: ByBoolean, Column: "sent"},
		"by: timestamp":                     {By: ByTimestamp, Column: "sent_at"},
		"by: delete":                        {By: ByDelete},
		"by: delete, column: state":         {By: ByDelete, Column: "state", Pending: []string{"pending"}},
	} {
		c := parse(t, polled("", "progress: {"+keys+"}", ""))
		if got := c.Databases[0].Outbox[0].Progress; !reflect.DeepEqual(got, want) || len(c.Warnings()) > 0 {
			t.Errorf("%s: got %+v and %q, want %+v", keys, got, c.Warnings(), want)
		}
	}
}

func TestStateOfPollingHasTheNameOfASlot(t *testing.T) {
	if got := parse(t, polled("", "", "")).Databases[0].StateName(); got != "walferry_my_shop" {
		t.Errorf("got %q, want walferry_my_shop", got)
	}
}

func TestPollingRefuses(t *testing.T) {
	for text, want := range map[string]string{
		polled("slot: s, ", "", ""):                                                        "slot must be left out with source: poll",
		polled("publication: p, ", "", ""):                                                 "publication must be left out",
		polled("messages: {prefix: a}, ", "", ""):                                          "only in the WAL",
		polled("retain: {max_bytes: 1GB}, ", "", ""):                                       "only a slot keeps WAL",
		polled("catch_up: auto, ", "", ""):                                                 "polling reads no WAL",
		polled("skip_replicated: true, ", "", ""):                                          "where a row came from",
		polled("", "", "delivery: exactly_once"):                                           "delivery must be at_least_once",
		polled("poll: {interval: 1ms}, ", "", ""):                                          "interval must be from 10ms",
		polled("poll: {batch: 0}, ", "", ""):                                               "batch must be from 1",
		polled("poll: {lease: 1ms}, ", "", ""):                                             "lease must be from 1s",
		polled("", "}, {table: 'a*'", ""):                                                  "must have no *",
		polled("", "progress: {where: id > 1}", ""):                                        "where needs by: status",
		polled("", "progress: {sent: x}", ""):                                              "sent needs by: status",
		polled("", "progress: {by: status, sent: pending}", ""):                            "again and again",
		polled("", "progress: {by: status, column: type}", ""):                             "none of columns",
		polled("", "progress: {by: delete}, on_poison_kind: {too_large: claim_check}", ""): "claim_check",
	} {
		if got := errorsOf(t, text); !strings.Contains(got, want) {
			t.Errorf("%s: got %q, want %q", text, got, want)
		}
	}
}

func TestTheWarningWithoutCheckpointsNamesNoSlot(t *testing.T) {
	got := parse(t, polled("", "", `checkpoint: {topic: ""}`)).Warnings()
	if len(got) != 1 || !strings.Contains(got[0], "restored from a physical backup") {
		t.Errorf("got %q", got)
	}
}
