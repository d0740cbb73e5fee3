package doctor

import (
	"errors"
	"slices"

	"github.com/walferry/walferry/internal/bridge"
	"github.com/walferry/walferry/internal/diagnosis"
	"github.com/walferry/walferry/internal/health/guard"
	"github.com/walferry/walferry/internal/lib/finding"
)

// adviseOnPrimaries reports a verdict that doubts the server. It comes first, because the other findings may be about the wrong one.
// Its advice replaces that for a gap.
func (p *postgres) adviseOnPrimaries(verdict *guard.Judgement) {
	cure := diagnosis.CureOf(verdict)
	others := slices.DeleteFunc(p.List, func(f finding.Finding) bool { return f.Found == verdict.Sentence() })
	for i := range others {
		f := &others[i]
		explained, failed := errors.AsType[*bridge.Error](bridge.Explain("", f.Err))
		isGap := failed && explained.Class == bridge.Gap
		if isGap {
			f.Found = finding.Line(f.Err)
			f.Err = nil
		}
		if isGap || f.Missing {
			f.Cure = cure
		}
	}
	p.List = nil
	p.Add(finding.Failure, "primary", verdict.Sentence(), "events may wait on a server that walferry does not read", cure...)
	p.List = append(p.List, others...)
}
