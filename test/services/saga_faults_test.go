package services

import (
	"flag"
	"fmt"
	"slices"
	"sync"
	"testing"

	"github.com/walferry/walferry/saga/sagatest"
)

var sagaSeeds = flag.Int("saga-seeds", 25, "combinations of faults for each saga of TestSagaFaults")

// All sequences of calls that are allowed. The first is that without faults.
var (
	sagaEndings = []string{
		"do a, do b, do c, completed", "do a, do b, do c, undo c, undo b, undo a, compensated",
		"do a, do b, undo b, undo a, compensated", "do a, undo a, compensated", "compensated",
	}
	tccEndings = []string{
		"do a, do b, confirm a, confirm b, completed", "do a, do b, release b, release a, compensated", "do a, release a, compensated", "compensated",
	}
)

// explore returns how often each ending has occurred.
func (b *bank) explore(reject string, endings []string) (map[string]int, error) {
	seen := map[string]int{}
	return seen, b.Explore(sagatest.Scenario{
		Seeds: *sagaSeeds,
		Start: func(id string) error {
			b.exec("DELETE FROM outbox; DELETE FROM calls")
			b.start(id, reject)
			return nil
		},
		Check: func(id string) error {
			got := b.calls(id)
			if !slices.Contains(endings, got) || len(seen) == 0 && got != endings[0] {
				return fmt.Errorf("wrong calls: %s", got)
			}
			seen[got]++
			return nil
		},
	})
}

func TestSagaFaults(t *testing.T) {
	t.Parallel()
	for name, c := range map[string]struct {
		steps, reject string
		endings       []string
	}{
		"saga":           {"a b c", "", sagaEndings},
		"rejected saga":  {"a b c", "c", sagaEndings[2:]},
		"TCC":            {"a+ b+", "", tccEndings},
		"rejected TCC":   {"a+ b+", "b", tccEndings[2:]},
		"pivot":          {"a+ b! c", "", append([]string{"do a, do b, confirm a, do c, completed"}, tccEndings[2:]...)},
		"rejected pivot": {"a b! c", "b", sagaEndings[3:]},
	} {
		t.Run(name, func(t *testing.T) {
			seen, err := parallelBank(t, c.steps).explore(c.reject, c.endings)
			must(t, err)
			equal(t, "endings that have occurred", len(seen), len(c.endings))
			t.Log(seen)
		})
	}
}

// A trigger takes away one duty of the barrier at a time.
func TestSagaFaultsWithoutBarrier(t *testing.T) {
	t.Parallel()
	for forgotten, want := range map[string]string{"done": "do a, do a", "held": "do a, do a", "undone": "compensated, do a"} {
		t.Run(forgotten, func(t *testing.T) {
			steps, endings := "a b c", sagaEndings
			if forgotten == "held" {
				steps, endings = "a+ b+", tccEndings
			}
			b := parallelBank(t, steps)
			b.exec(`CREATE FUNCTION forget() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
					IF NOT EXISTS (SELECT FROM outbox WHERE type LIKE '%.confirm') THEN NEW.state = 'pending'; END IF;
					RETURN NEW;
				END $$;
				CREATE TRIGGER forget BEFORE UPDATE ON saga_barriers FOR EACH ROW WHEN (OLD.state = '` + forgotten + `' AND NEW.state = OLD.state)
				EXECUTE FUNCTION forget()`)
			// Without a deadline, only the barrier stops a do that arrives after its undo.
			b.exec(`CREATE FUNCTION no_deadline() RETURNS trigger LANGUAGE plpgsql AS $$ BEGIN
					NEW.payload = NEW.payload::jsonb - 'deadline';
					RETURN NEW;
				END $$;
				CREATE TRIGGER no_deadline BEFORE INSERT ON outbox FOR EACH ROW EXECUTE FUNCTION no_deadline()`)
			_, err := b.explore("", endings)
			says(t, err, "wrong calls: "+want)
		})
	}
}

// Each message arrives twice at the same moment, and so does the time limit of one of them.
func TestSagaRaces(t *testing.T) {
	b := parallelBank(t, "a= b c")
	for i := range 35 {
		id := fmt.Sprint(i)
		b.exec("DELETE FROM outbox")
		b.start(id, "")
		for hop, messages := 0, b.Take(); len(messages) > 0; hop, messages = hop+1, b.Take() {
			var racers sync.WaitGroup
			if hop == i%7 {
				b.exec("UPDATE saga_instances SET due_at = now() WHERE due_at IS NOT NULL")
				racers.Go(func() { wantError(t, b.engine.Tick(t.Context()), nil) })
			}
			for _, m := range slices.Repeat(messages, 2) {
				racers.Go(func() { wantError(t, b.Deliver(m), nil) })
			}
			racers.Wait()
		}
		if got := b.calls(id); !slices.Contains(sagaEndings, got) {
			t.Fatalf("got %q, want one of %q", got, sagaEndings)
		}
	}
}
