package doctor

// checkMessages warns of logical messages that look like events, and that the running bridge has ignored. Only their reader can know of them.
func (p *postgres) checkMessages() {
	running := p.Running()
	if running == nil {
		return
	}
	for _, ignored := range running.Ignored.All() {
		p.Add(Warning, "ignored messages", ignored.String(), "if they are events, consumers do not have them", ignored.Hint)
	}
}
