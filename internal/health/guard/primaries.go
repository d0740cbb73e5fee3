package guard

// The causes of verdicts that doubt the server.
const (
	isOldPrimary    = "the server is an old primary"
	hasTwoPrimaries = "the DSN reaches two primaries"
)

// IsAboutPrimaries reports whether p says that walferry may have reached the wrong server.
func (p *Judgement) IsAboutPrimaries() bool {
	return p.Cause == isOldPrimary || p.Cause == hasTwoPrimaries
}

// atOldPrimary returns the verdict on a server that was never on the timeline of the checkpoint.
func atOldPrimary(r *Refusal) *Judgement {
	j := stalled(Postgres, isOldPrimary+": "+oneLine(r.Reason), action(r.Hint))
	j.Cause = isOldPrimary
	return j
}

// betweenPrimaries replaces p, which is about one of two primaries.
// Events may flow from that one while the services write to the other.
func (p *Judgement) betweenPrimaries(r *Refusal) *Judgement {
	j := &Judgement{Verdict: Unknown, Side: Postgres, Cause: hasTwoPrimaries, Reason: r.Reason}
	if p.Is(Stalled) {
		j.Verdict = Stalled
	}
	return j.advising(action(r.Hint)).since(p)
}
