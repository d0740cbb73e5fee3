package delivery

import (
	"context"

	"github.com/walferry/walferry/decode"
	"github.com/walferry/walferry/route"
)

// Rule returns the RepairDecision on a row whose topic may be compacted. A doubt is no reason to publish there: only the last
// record of its key tells. lost says that the topic never had the event, although it is recorded as delivered.
func (v *LastValues) Rule(ctx context.Context, r RepairDecision, ev *decode.Event, m *route.Message) (_ RepairDecision, lost bool, _ error) {
	if r.State.Withheld() || r.Settled {
		return r, false, nil
	}
	known := r.State
	if r.InDoubt {
		known = Unknown
	}
	if compacts, err := v.Compacts(ctx, m.Topic); !compacts {
		return RepairDecision{State: known}, false, err
	}
	if known == Delivered {
		lost, err := v.NeverHad(ctx, m)
		return RepairDecision{State: known.Given(lost)}, lost, err
	}
	recency, err := v.Judge(ctx, ev, m, known)
	switch recency {
	case Newer:
		known = NeverSent
	case Last:
		known = Delivered
	case Older:
		known = Superseded
	default:
		known = Unknown
	}
	return RepairDecision{State: known}, false, err
}
