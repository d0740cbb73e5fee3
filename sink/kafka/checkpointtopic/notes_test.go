package checkpointtopic

import (
	"context"
	"errors"
	"slices"
	"strings"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"github.com/walferry/walferry/internal/checkpoint"
	"github.com/walferry/walferry/internal/lib/hint"
	"github.com/walferry/walferry/internal/testkit/refusal"
)

// Notes fence nobody, and later Opens and Reads find them.
func TestWhatIsPutFencesNobody(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		writer := r.open()
		r.write(writer, one("1"))
		cfg, _ := r.config()
		notes := &Notes{Config: cfg}
		defer notes.Close()
		for _, name := range []string{"before-deploy", "gone"} {
			if err := notes.Put(t.Context(), checkpoint.SavedKey(checkpointKey, name), []byte("saved")); err != nil {
				t.Fatal(err)
			}
		}
		if err := notes.Put(t.Context(), checkpoint.SavedKey(checkpointKey, "gone"), nil); err != nil {
			t.Fatal(err)
		}
		r.write(writer, one("2"))
		want := one("2")
		want[checkpoint.SavedKey(checkpointKey, "before-deploy")] = []byte("saved")
		r.holds(want)
		if got := checkpoint.SavedNames(want, checkpointKey); !slices.Equal(got, []string{"before-deploy"}) {
			t.Errorf("saved are %q", got)
		}
	})
}

func TestPutIsForWhatLiesBeside(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		cfg, _ := r.config()
		notes := &Notes{Config: cfg}
		defer notes.Close()
		if err := notes.Put(t.Context(), checkpoint.SavedKey(checkpointKey, "x"), nil); err == nil {
			t.Error("it was put into a topic that does not exist")
		}
		if r.kafka.TopicInfo(checkpointTopic) != nil {
			t.Error("it has created the topic")
		}
		r.write(r.open(), one("1"))
		for _, key := range []string{checkpointKey, checkpointKey + sessionKey, "other/walferry/saved/x", checkpointKey + "2/saved/x"} {
			if err := notes.Put(t.Context(), key, []byte("x")); err == nil {
				t.Errorf("key %q was written", key)
			}
		}
		r.holds(one("1"))
	})
}

// Brokers without enough replicas refuse, and the client would try for ever.
func TestPutEndsWithItsDeadline(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		r.write(r.open(), one("1"))
		r.kafka.ControlKey(int16(kmsg.Produce), func(request kmsg.Request) (kmsg.Response, error, bool) {
			r.kafka.KeepControl()
			return refusal.Of(request.(*kmsg.ProduceRequest), kerr.NotEnoughReplicas.Code, -1), nil, true
		})
		cfg, _ := r.config()
		notes := &Notes{Config: cfg}
		defer notes.Close()
		ctx, cancel := context.WithTimeout(t.Context(), 6100*time.Millisecond)
		defer cancel()
		ended := make(chan error, 1)
		go func() { ended <- notes.Put(ctx, checkpoint.SavedKey(checkpointKey, "x"), []byte("x")) }()
		select {
		case err := <-ended:
			if e, ok := errors.AsType[*hint.Error](err); !ok || !strings.Contains(e.Hint, "min-isr") {
				t.Errorf("%v, want a hint", err)
			}
		case <-time.After(time.Minute):
			t.Error("it still tries a minute later")
		}
	})
}
