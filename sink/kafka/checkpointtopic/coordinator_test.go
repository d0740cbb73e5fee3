package checkpointtopic

import (
	"strings"
	"testing"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kfake"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// A broker that is slow to create the topic of transactions answers like one that has too few others for its replicas.
func TestAMissingCoordinatorMayOnlyBeSlow(t *testing.T) {
	onCheckpoints(t, func(t *testing.T, r *checkpointRig) {
		fault := r.kafka.Fault(kfake.Fault{Keys: []kmsg.Key{kmsg.FindCoordinator}, Err: kerr.CoordinatorNotAvailable, Count: -1})
		cfg, _ := r.config()
		err := Prepare(t.Context(), cfg)
		if err == nil {
			t.Fatal("no error without a coordinator")
		}
		slow, factor := strings.Index(err.Error(), "only slow, try again"), strings.Index(err.Error(), "replication.factor")
		if slow < 0 || factor < slow {
			t.Errorf("the error does not begin with a slow broker: %v", err)
		}
		fault.Remove()
		if err := Prepare(t.Context(), cfg); err != nil {
			t.Errorf("the next attempt: %v", err)
		}
	})
}
