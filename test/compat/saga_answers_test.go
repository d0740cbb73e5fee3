package compat

import "testing"

// A command says whether its sender accepts the results waiting and given_up, which the fifth release does not know.

// twoVersions returns the same sagas, as a release and as today's code move them.
func twoVersions(t *testing.T, old *version) (released, present parcels) {
	w := newWorld(t)
	released = newParcels(w, old, parcels{w, old}.do("schema", ""))
	return released, parcels{w, today}
}

// failOver lets a saga look as if another server had written it, and starts the engine.
func (p parcels) failOver(id string) {
	p.Helper()
	p.backdateProgress(id, "server")
	p.do("tick", "")
}

// staysSilent requires that the participant handles the latest command without a reply.
func (p parcels) staysSilent(id string, flags ...string) {
	p.Helper()
	p.hasType(p.handleLast(id, flags...), "parcel.pack.do")
	p.exec("update saga_barriers set due_at = due_at + interval '1 day'") // the coordinator's next tick would resume a waiting step
}

// packs requires that the step pack succeeds, and that the saga then sends its next command.
func packs(coordinator, participant parcels, id string) {
	coordinator.Helper()
	participant.hasType(participant.handleLast(id), "parcel.reply")
	coordinator.hasType(coordinator.handleLast(id), "parcel.label.do")
	coordinator.isIn(id, "running")
}

func TestSagaOfAReleaseGetsNoResultThatItDoesNotKnow(t *testing.T) {
	onlyRelease(t, fifth, func(t *testing.T, old *version) {
		coordinator, participant := twoVersions(t, old)
		coordinator.do("start", "1")
		participant.staysSilent("1", "-give-up")
		participant.staysSilent("1", "-not-yet")
		coordinator.failOver("1")
		coordinator.timeOut("1")
		coordinator.handleLast("1")
		participant.staysSilent("1", "-not-yet")
		packs(coordinator, participant, "1")
	})
}

func TestSagaNeedsNoResultThatAReleaseDoesNotSend(t *testing.T) {
	onlyRelease(t, fifth, func(t *testing.T, old *version) {
		participant, coordinator := twoVersions(t, old)
		for _, id := range []string{"paid", "cancelled"} {
			coordinator.do("start", id)
			participant.staysSilent(id, "-give-up")
			participant.staysSilent(id, "-not-yet")
			coordinator.failOver(id)
			participant.staysSilent(id, "-not-yet")
			contains(t, coordinator.do("cancel", id), "cancelled: false")
			if id == "paid" {
				packs(coordinator, participant, id)
			}
		}
		timeOutTwice(coordinator, "cancelled")
		isInDoubt(coordinator, "cancelled")
		contains(t, coordinator.do("cancel", "cancelled"), "cancelled: true")
	})
}

// The release has noted a failover while the step waited. After the upgrade, the saga asks.
func TestSagaAsksAboutAFailoverThatAReleaseHasSeen(t *testing.T) {
	onlyRelease(t, fifth, func(t *testing.T, old *version) {
		released, present := twoVersions(t, old)
		leaveSecondNoticeAfterFailover(released, "1")
		isInDoubt(released, "1")
		present.do("tick", "")
		present.hasType(present.handleLast("1", "-not-yet"), "parcel.reply")
		present.handleLast("1")
		present.isIn("1", "running")
		contains(t, present.do("cancel", "1"), "cancelled: true")
	})
}
