package state

import (
	"maps"
	"testing"
)

// Releases have stored values under these keys.
func TestKeysStayAsTheyAreStored(t *testing.T) {
	for key, want := range map[Key]string{
		StreakKey: "db/streak/1", PartsKey: "db/parts/1", SettledKey: "db/settled/1", LeftOutKey: "db/left-out/1", SourcesKey: "db/sources/1",
		ProgressCopyKey: "db/poll/1", PauseKey: "db/pause/1", LettersKey: "db/letters/1", HaltKey: "db/poison", RetryKey: "db/retry", RetriedKey: "db/retried",
		Decisions.Key("n"): "db/dead/n", Ends.Key("n"): "db/end/n", Topics.Key("n"): "db/topic/1/n", Replays.Key("n"): "db/replay/n",
		Asides.Key("n"): "db/unreadable/n", IgnoredKey: "db/ignored/1", RepairedKey: "db/repaired/1", LostWALKey: "db/lost-wal/1",
	} {
		if got := key.Of("db"); got != want {
			t.Errorf("got %s, want %s", got, want)
		}
	}
}

func TestAFamilyHasOnlyTheValuesOfItsDatabase(t *testing.T) {
	values := Values{"db/end/a/b": []byte("1"), "db2/end/a": []byte("2"), "db/dead/a": []byte("3"), "db": []byte("4")}
	if got := maps.Collect(Ends.In(values, "db")); len(got) != 1 || string(got["a/b"]) != "1" {
		t.Errorf("got %q, want only a/b", got)
	}
}
