package repair

import (
	"context"
	"slices"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/broker"
	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/finding"
)

// RestoreBroker creates what the broker has lost, such as a stream. Call it before Run, which would wait for a bridge
// that cannot publish. It does nothing for Kafka, whose sink creates topics itself.
func RestoreBroker(ctx context.Context, cfg *config.Config, o Options) error {
	prepared, needsObjects := o.DB.Broker.(broker.Prepared)
	checked, canTell := o.DB.Broker.(broker.Checked)
	if !needsObjects || !canTell {
		return nil
	}
	found := checked.Check(ctx, config.For(cfg, o.DB.Database), o.DB.UsedTopics())
	i := slices.IndexFunc(found.List, func(f finding.Finding) bool { return f.Missing })
	if i < 0 {
		return nil
	}
	o.Say(found.List[i].Name + ": " + found.List[i].Found)
	o.Say(countsLater)
	if o.DryRun {
		return nil
	}
	if err := o.Agree(); err != nil {
		return err
	}
	return bridge.Explain(o.DB.Database.Name, prepared.Prepare(ctx, o.DB.UsedTopics(), o.Say))
}
