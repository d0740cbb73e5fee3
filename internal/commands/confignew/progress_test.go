package confignew

import (
	"slices"
	"strings"
	"testing"
	"unicode"
	"unicode/utf8"

	"github.com/walferry/walferry/internal/commands/columnguess"
	"github.com/walferry/walferry/internal/config"
)

func TestOnlyAConstantDefaultMeansPending(t *testing.T) {
	for expression, want := range map[string]string{
		"0": "0", "'-1'::integer": "-1", "(0)::smallint": "0", "'pending'::character varying": "pending", `'NEW'::app."Step"`: "NEW",
		"('new'::text)::step": "new", "": "", "first_status()": "", "('a'::text || 'b'::text)": "", "NULL::text": "",
	} {
		if got := columnguess.ConstantOf(expression); got != want {
			t.Errorf("%s: got %q, want %q", expression, got, want)
		}
	}
}

// A default gets from the catalog into the configuration as it is.
func FuzzPending(f *testing.F) {
	for _, value := range []string{"0", "it's", "a, b", "${HOME}", "no", "'::text"} {
		f.Add(value)
	}
	f.Fuzz(func(t *testing.T, value string) {
		if value == "" || value == "sent" || value == Null || !utf8.ValidString(value) || strings.ContainsFunc(value, unicode.IsControl) {
			value = "pending"
		}
		file := New("", "", "", "")
		file.Polls = true
		file.Progress = config.ProgressOptions{By: config.ByStatus, Pending: []string{columnguess.ConstantOf("'" + strings.ReplaceAll(value, "'", "''") + "'::text")}}
		if got := parse(t, file).Databases[0].Outbox[0].Progress.Pending; !slices.Equal(got, []string{value}) {
			t.Errorf("got %q, want %q", got, value)
		}
	})
}
