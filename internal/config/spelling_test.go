package config_test

import (
	"os"
	"strings"
	"testing"

	"github.com/walferry/walferry/internal/config"
)

const spelled = "sink: {file: '-'}\ndatabases:\n- name: shop\n  dsn: host=db\n  slot: s\n  publication: p\n  outbox: [{table: outbox}]\n"

func TestBooleansAreSpelledAsInYAML(t *testing.T) {
	for text, want := range map[string]bool{"True": true, "TRUE": true, "False": false, "FALSE": false} {
		cfg, err := config.Parse("w.yaml", []byte(spelled+"  skip_replicated: "+text), os.LookupEnv)
		if err != nil || cfg.Databases[0].SkipReplicated != want {
			t.Errorf("%s: got %+v, %v, want %t", text, cfg, err, want)
		}
	}
}

func TestANoBreakSpaceIsNamed(t *testing.T) {
	_, err := config.Parse("w.yaml", []byte(strings.Replace(spelled, "slot: ", "slot:\u00a0", 1)), os.LookupEnv)
	if want := "w.yaml:5:1: this line has a no-break space"; err == nil || !strings.Contains(err.Error(), want) {
		t.Errorf("got %v, want %q", err, want)
	}
}

func TestWhatComesWithPastedTextIsNamed(t *testing.T) {
	for text, want := range map[string]string{
		"```yaml\n" + spelled + "```\n":                     "w.yaml:1:1: this line is a code fence",
		strings.Replace(spelled, "  slot", "\tslot", 1):     "w.yaml:5:1: this line is indented with a tab",
		"x-a:\u00a0&a\n  topic: t\n  format: f\n" + spelled: "w.yaml:1:1: this line has a no-break space",
	} {
		if _, err := config.Parse("w.yaml", []byte(text), os.LookupEnv); err == nil || !strings.Contains(err.Error(), want) {
			t.Errorf("got %v, want %q", err, want)
		}
	}
}
