package kafkaclient

import (
	"context"
	"errors"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
)

func TestOffsetsWaitForALeader(t *testing.T) {
	for elected, want := range map[time.Duration]error{time.Second: nil, time.Hour: kerr.LeaderNotAvailable} {
		synctest.Test(t, func(t *testing.T) {
			began := time.Now()
			_, err := offsets(t.Context(), []string{"new"}, func(context.Context, ...string) (kadm.ListedOffsets, error) {
				if time.Since(began) < elected {
					return kadm.ListedOffsets{"new": {0: {Topic: "new", Err: kerr.LeaderNotAvailable}}}, nil
				}
				return kadm.ListedOffsets{"new": {0: {Topic: "new"}}}, nil
			})
			if !errors.Is(err, want) {
				t.Errorf("with a leader after %s: got %v, want %v", elected, err, want)
			}
		})
	}
}
