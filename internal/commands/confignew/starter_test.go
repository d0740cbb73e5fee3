package confignew

import (
	"regexp"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/internal/config"
)

func parse(t *testing.T, f *File) *config.Config {
	t.Helper()
	cfg, err := config.Parse("new.yaml", []byte(f.YAML()), func(string) (string, bool) { return "s", true })
	if err != nil {
		t.Fatalf("%v\n%s", err, f.YAML())
	}
	return cfg
}

func TestFlagsStayText(t *testing.T) {
	cfg := parse(t, New(`host=db user=u password='a "b": #c & ${X}' sslmode=verify-full`, "a:1,[::1]:2", "yes", "{type}.events"))
	db := cfg.Databases[0]
	got := strings.Join([]string{db.DSN.Reveal(), strings.Join(cfg.Kafka.Brokers, " "), db.Outbox[0].Table, db.Outbox[0].Topic}, "|")
	if want := `host=db user=u password='a "b": #c & s' sslmode=verify-full|a:1 [::1]:2|public.yes|{type}.events`; got != want {
		t.Errorf("got  %s\nwant %s", got, want)
	}
}

func TestEachDatabaseGetsItsOwnSlots(t *testing.T) {
	long := strings.Repeat("a", 62)
	owners := map[string]string{}
	for _, database := range []string{"shop", "Shop", "shop_retain", "order_db", "order-db", "order db", "магазин", "склад", long + "1", long + "2"} {
		f := New("host=127.0.0.1 user=u dbname='"+database+"'", "", "", "")
		f.NameAfter(parse(t, f).Databases[0])
		db := parse(t, f).Databases[0]
		for _, slot := range []string{db.Slot, db.RetentionSlot()} {
			if other, taken := owners[slot]; taken {
				t.Errorf("%s and %s both get the slot %s", other, database, slot)
			}
			owners[slot] = database
		}
	}
}

// The file names a column exactly as the catalog does.
func FuzzColumn(f *testing.F) {
	for _, name := range []string{"Body", "null", "1.5", "1.2.3", "a: b", "a,b", "a{b}", "${HOME}", "$${", "#", "a\nb", `"\`, "é\u2028", "*a", "a:", "- a"} {
		f.Add(name)
	}
	f.Fuzz(func(t *testing.T, name string) {
		if name == "" || len(name) > 63 || !utf8.ValidString(name) || strings.ContainsFunc(name, unicode.IsControl) {
			name = "payload" // the configuration refuses the others
		}
		file := New("", "", "", "")
		file.columns[decode.RolePayload] = name
		if got := parse(t, file).Databases[0].Outbox[0].Columns[decode.RolePayload]; got != name {
			t.Errorf("got %q, want %q", got, name)
		}
	})
}

func TestEachOfferWorksWithoutItsMark(t *testing.T) {
	offer := regexp.MustCompile(`(?m)^( *)# ( *\w+:( |$))`)
	needsFile := regexp.MustCompile(`(?m)^.*ca_file.*\n`) // test/integration/destinations/kafka has a CA
	for _, c := range []struct{ sink, url string }{
		{"kafka", ""}, {"nats", "nats://localhost"}, {"rabbitmq", "amqp://localhost"}, {"file", "events"}, {"file", "-"},
	} {
		for _, polls := range []bool{false, true} {
			f := New("", "", "", "")
			f.Polls = polls
			if err := f.ChooseSink(c.sink, c.url, false); err != nil {
				t.Fatal(err)
			}
			text := offer.ReplaceAllString(needsFile.ReplaceAllString(f.YAML(), ""), "$1$2")
			cfg, err := config.Parse("new.yaml", []byte(text), func(string) (string, bool) { return "s", true })
			if err != nil {
				t.Fatalf("%v\n%s", err, text)
			}
			db := cfg.Databases[0]
			if edited := db.Keep > 0 && db.Outbox[0].OnPoison == "dead_letter"; edited == f.stateless() {
				t.Errorf("want keep and on_poison exactly if there is a store:\n%s", text)
			}
		}
	}
}
