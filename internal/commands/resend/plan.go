package resend

import (
	"github.com/walferry/walferry/internal/audit"
	"github.com/walferry/walferry/internal/lib/plural"
	"github.com/walferry/walferry/internal/publish"
)

// Plan is what a repair is about to do.
type Plan struct {
	Rows      int64        `json:"rows"`           // rows that the repair publishes, or makes dead letters of
	Repeats   int64        `json:"repeats"`        // at most so many of them were delivered before
	Changed   int64        `json:"changed"`        // so many of them are in periods whose rows were changed after they were sent
	Differing int64        `json:"differing"`      // records that differ from their rows, which are not published again
	Gone      []audit.Rows `json:"gone,omitempty"` // the alarms whose rows were deleted; the repair ends them

	// Details say where the rows go, and why they are in doubt, as far as that is known.
	Details []string `json:"-"`

	// identified is how many of Rows the totals have identified as unsent. These rows cannot be repeats.
	identified int64
}

// PresentContent is the warning of a command that may repeat rows. It cannot always tell whether they were changed.
const PresentContent = "a row that is sent again may have been changed or erased since: consumers then get its present content, or a null payload, under the same id"

// MayRepeat reports whether consumers may have had one of the rows. Unlike Repeats, it relies only on the totals.
func (p Plan) MayRepeat() bool { return p.Rows > p.identified }

// Empty reports whether the repair publishes nothing, and ends no alarm.
func (p Plan) Empty() bool { return p.Rows == 0 && len(p.Gone) == 0 }

// Lines describes the plan to a person.
func (p Plan) Lines() (lines []string) {
	if p.Rows == 0 {
		lines = append(lines, "no row is missing that can be published")
	} else {
		lines = append(lines,
			plural.Sprintf("%d row{|s} will be published, of which %d may be {a repeat|repeats}: %s", p.Rows, p.Repeats, publish.Late))
		lines = append(lines, p.Details...)
	}
	if p.Changed > 0 {
		lines = append(lines, plural.Sprintf("%d of them may have been changed after {it was|they were} sent, and would be sent with the present content", p.Changed))
	}
	if p.MayRepeat() {
		lines = append(lines, PresentContent)
	}
	if p.Differing > 0 {
		lines = append(lines, plural.Sprintf("%d {record differs from its row|records differ from their rows}: a changed row is not sent again", p.Differing))
	}
	for _, rows := range p.Gone {
		lines = append(lines, rows.Alarm()+": a deleted row cannot be published, and its alarm will end")
	}
	return lines
}
