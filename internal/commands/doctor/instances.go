package doctor

import (
	"github.com/walferry/walferry/internal/commands/status"
	"github.com/walferry/walferry/internal/instance"
)

// checkInstances lists the instances, and reports what differs between them. version is that of the command.
func (p *postgres) checkInstances(view *status.View, version string) {
	for _, i := range view.Instances {
		switch {
		case i.Silent:
			p.Add(Note, instance.Check, i.String(), "it was killed, hangs, or does not reach the store")
		case !i.Status.Ready:
			p.Add(Note, instance.Check, i.String(), "it is not ready")
		default:
			p.OK(instance.Check, "%s", i)
		}
	}
	if view.Unlisted != "" {
		p.Add(Note, instance.Check, view.Unlisted, "only an instance at admin.listen is seen")
	}
	p.Take(view.Findings(version))
}
