package guard

import "strings"

// RenameCopy is the advice for a copy of a server that has the configuration of the original.
const RenameCopy = "give the copy another `name` and other topics (docs/guides/moving.md#run-a-copy-beside-the-original)"

// IfCopy returns the advice for a server whose slot is not held by leader, an instance that says that it leads.
func IfCopy(leader string) string {
	return leader + " says that it leads. If this server is a copy of the one that it reads, " + RenameCopy
}

// unlessCopy puts IfCopy before the advice of p, unless leader is "". The step stays, because it refuses on a copy.
func (p *Judgement) unlessCopy(leader string) *Judgement {
	if leader == "" || p.Next == nil || strings.Contains(p.Cure, RenameCopy) {
		return p
	}
	return p.advising(advice{*p.Next, IfCopy(leader) + ". Otherwise: " + p.Cure})
}

// cannotStream reports whether nobody reads the slot of this server, and nobody could.
func (q *Inquiry) cannotStream() bool {
	startFails := q.Start != nil && q.Start.Event == nil
	unusable := q.Dropped || q.Invalidated || q.ToldOfLoss || startFails
	return unusable && q.Holder == "" && !q.Polls
}
