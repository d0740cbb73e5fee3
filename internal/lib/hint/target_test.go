package hint

import "testing"

func TestTextCompletesCommands(t *testing.T) {
	target := Target{File: "it's `a`.yaml", Database: "shop"}
	const file = " --config 'it'\\''s `a`.yaml'"
	for text, want := range map[string]string{
		"`walferry repair`, then `walferry run`":  "`walferry repair" + file + " --database shop`, then `walferry run" + file + "`",
		"`walferry dlq add --database other 1/2`": "`walferry dlq add" + file + " --database other 1/2`",
		"`walferry dlq list 'a`b'`":               "`walferry dlq list 'a`b'" + file + " --database shop`",
		"`walferry drop --config ITS_FILE`":       "`walferry drop --config ITS_FILE`",
		"`walferry config new`, `walferry dlq`":   "`walferry config new`, `walferry dlq`",
		"walferry runs `SELECT 1`":                "walferry runs `SELECT 1`",
	} {
		if got := target.Text(text); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
		if got := target.Text(want); got != want {
			t.Errorf("got %s the second time, want no change", got)
		}
	}
}
