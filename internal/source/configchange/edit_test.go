package configchange

import (
	"errors"
	"fmt"
	"os"
	"slices"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/source/history"
	"github.com/walferry/walferry/internal/state"
)

const shopFile = `{databases: [{name: shop, dsn: 'postgres://u:first@127.0.0.1/shop', slot: s, publication: p, keep: 1h, outbox: [{table: outbox}]}],
sink: {webhook: {url: 'https://a.example/t0ken?key=first', secret: whsec_MfKQ9r8GKYqrTwjUPD8ILPZIo2LaLaSw, batch: 5}}}`

// fileOf returns shopFile with pairs of replacements.
func fileOf(t *testing.T, replacements ...string) File {
	t.Helper()
	cfg, err := config.Parse("test", []byte(strings.NewReplacer(replacements...).Replace(shopFile)), os.LookupEnv)
	if err != nil {
		t.Fatal(err)
	}
	db := cfg.Databases[0]
	return File{
		Name: db.Name, Slot: db.Slot, Publication: db.Publication, HasStore: true,
		Sources: &history.Config{Tables: []history.Entry{{Table: db.Outbox[0].Table}}}, Record: NewRecord(config.Alone(cfg, db)),
	}
}

func effects(all Differences) (found []Effect) {
	for _, d := range all {
		found = append(found, d.Effect)
	}
	return found
}

func TestEditsOfKeys(t *testing.T) {
	for _, c := range []struct {
		from, to string
		want     []Effect
		says     string
	}{
		{"first", "second", nil, ""},
		{"MfKQ", "AAAA", nil, ""},
		{"batch: 5", "batch: 5, timeout: 5s", []Effect{Harmless}, "sink.webhook.timeout"},
		{"batch: 5", "batch: 1", []Effect{NeedsStep}, "sink.webhook.batch"},
		{"keep: 1h, ", "", []Effect{Harmless}, "keep"},
		{"keep: 1h", "keep: 2h", []Effect{NeedsStep}, "changes keep"},
		{"keep: 1h", "keep: 1h, messages: {prefix: m}", []Effect{NeedsStep}, "adds messages.prefix"},
		{"{table: outbox}", "{table: outbox, columns: {payload: body}}", []Effect{NeedsStep}, "outbox.columns.payload"},
		{"{table: outbox}", "{table: outbox}, {table: more, topic: more}", []Effect{NeedsStep}, "not compared"},
		{"sink: {", "sink: {schema_registry: {url: 'https://r.example'}, ", []Effect{NeedsStep}, "adds sink.schema_registry.url"},
		{"a.example", "b.example", []Effect{NeedsStep}, "b.example"},
		{"t0ken", "other", []Effect{NeedsStep}, "another path"},
	} {
		got := Compare(fileOf(t, c.from, c.to), Deployment{InStore: true, Recorded: new(fileOf(t).Record)})
		if !slices.Equal(effects(got), c.want) || !strings.Contains(fmt.Sprint(got), c.says) {
			t.Errorf("%s to %s: got %+v, want %v with %q", c.from, c.to, got, c.want, c.says)
		}
	}
}

func TestARecordWithoutDetailsShowsNoEdit(t *testing.T) {
	f := fileOf(t, "{table: outbox}", "{table: outbox}, {table: more, topic: more}")
	was := f.Record
	was.Details = nil
	got := Compare(f, Deployment{InStore: true, Recorded: &was})
	if !slices.Equal(effects(got), []Effect{Harmless}) || !strings.Contains(got[0].Reason, "not compared") {
		t.Errorf("got %+v, want only what was not compared", got)
	}
	if f.Record.Equal(&was) {
		t.Error("a leader would not add the details")
	}
}

func TestWhoseDeployment(t *testing.T) {
	outbox := []string{"public.outbox"}
	shop := []string{"shop"}
	for name, c := range map[string]struct {
		found          Deployment
		refused, adopt bool // without and with --adopt-slot
	}{
		"nothing exists":          {},
		"a release has stored it": {found: Deployment{InStore: true, Readers: []Reader{{Slot: "s"}}}},
		"another kind":            {found: Deployment{InStore: true, Recorded: &Record{Kind: "file"}}, refused: true},
		"the state is in Kafka":   {found: Deployment{Readers: []Reader{{Slot: "s", StateIn: "kafka"}}}, refused: true},
		"the state was in Kafka":  {found: Deployment{InStore: true, Readers: []Reader{{Slot: "s", StateIn: "kafka"}}}},
		"another slot":            {found: Deployment{Readers: []Reader{{Slot: "old", Names: shop}}}, refused: true, adopt: true},
		"a slot for the table":    {found: Deployment{Readers: []Reader{{Slot: "old", Names: shop, Publication: "q", Tables: []string{"*.outbox"}}}}, refused: true, adopt: true},
		"a slot for other tables": {found: Deployment{Readers: []Reader{{Slot: "old", Names: shop, Publication: "q", Tables: []string{"a.outbox"}}}}},
		"both slots are set up":   {found: Deployment{InStore: true, Readers: []Reader{{Slot: "old", Names: shop}, {Slot: "s"}}}},
		"another entry has it":    {found: Deployment{Readers: []Reader{{Slot: "old", Names: shop, InFile: true}}}},
		"it is still polled":      {found: Deployment{Readers: []Reader{{Names: shop}}}, refused: true, adopt: true},
		"another name":            {found: Deployment{Readers: []Reader{{Slot: "s", Names: []string{"old"}}}}, refused: true},
		"a second deployment":     {found: Deployment{Readers: []Reader{{Slot: "old", Names: []string{"old"}, Tables: outbox}}}},
		"another service":         {found: Deployment{InStore: true, Tables: history.Tables{Others: []string{"table a.outbox"}}}, refused: true},
		"a new publication":       {found: Deployment{PublicationMissing: true, Readers: []Reader{{Slot: "s", Publication: "old"}}}, refused: true, adopt: true},
		"a dropped publication":   {found: Deployment{PublicationMissing: true, Readers: []Reader{{Slot: "s"}}}},
	} {
		f := fileOf(t)
		for _, want := range []bool{c.refused, c.adopt} {
			if err := Compare(f, c.found).Err(true); errors.Is(err, ErrRefused) != want {
				t.Errorf("%s, with AdoptSlot %t: got %v, want a refusal: %t", name, f.AdoptSlot, err, want)
			}
			f.AdoptSlot = true
		}
	}
}

func TestTheStoredRecord(t *testing.T) {
	record := fileOf(t).Record
	value := record.Encode("7")
	if strings.Contains(string(value), "t0ken") {
		t.Errorf("the record has the path of the URL: %s", value)
	}
	values := state.Values{"shop/s/destination/1": value, "broken/s/destination/1": value[1:]}
	if got := RecordIn(values, "shop/s", "7"); !record.Equal(got) {
		t.Errorf("got %+v, want %+v", got, record)
	}
	if RecordIn(values, "shop/s", "8") != nil || RecordIn(values, "broken/s", "7") != nil {
		t.Error("a record of another cluster, or a broken one, counts")
	}
}
