package natsstate

import (
	"context"

	"github.com/walferry/walferry/internal/lib/finding"
	"github.com/walferry/walferry/sink/nats/natsbroker"
)

// Check implements state.Store.
func (s Store) Check(ctx context.Context, _ string, broker finding.Broker) (found finding.Store) {
	const why = "walferry cannot move on until it has stored its progress and its dead letters"
	if !broker.Answered {
		found.Unreadable = broker.Name
		return found
	}
	letters := Letters{Store: s}
	err := s.with(ctx, func(c *natsbroker.Conn) error {
		if err := checkServers(ctx, c); err != nil {
			return err
		}
		for _, kept := range []struct{ place, stream, subjects string }{
			{s.Place(), s.bucket(), "$KV." + s.Broker.CheckpointBucket + ".>"},
			{letters.Place(), letters.stream(), letters.root() + ">"},
		} {
			info, err := c.Info(ctx, kept.stream)
			if err != nil {
				return err
			}
			if info == nil {
				found.Add(finding.Note, kept.place, "does not exist yet", why, "walferry init")
			} else if err := checkKeeps(kept.place, &info.Config, kept.subjects); err != nil {
				found.Fail(kept.place, why, err)
			} else {
				found.OK(kept.place, "is on disk, and deletes nothing by itself")
				natsbroker.CheckRoom(&found.List, kept.place, info, "raise max_bytes or max_msgs with `nats stream edit "+kept.stream+"`")
				if kept.stream == s.bucket() && !markersExpire(info) {
					found.Add(finding.Note, kept.place, "keeps a message for each deleted key", "with a slot, it grows by one a minute, and each start reads them all",
						"set allow_msg_ttl to true and max_msgs_per_subject to 1 with `nats stream edit "+kept.stream+"`")
				}
				if info.Config.Replicas < 3 && natsbroker.InCluster(info) {
					c.CheckCopies(&found.List, kept.place, info)
				}
			}
		}
		return nil
	})
	if err != nil {
		found.Fail("state", why, err)
		found.Unreadable = s.Place()
	}
	return found
}
