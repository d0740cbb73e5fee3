package bridge

// reportWait makes the bridge not ready while Postgres holds the poller up.
func (s *pollSession) reportWait(reason string) {
	s.mu.Lock()
	defer s.mu.Unlock()
	if reason != "" && s.status.WaitsFor == "" {
		s.log.Warn().Msg(reason)
	}
	if s.status.WaitsFor, s.status.waits = "", reason; reason != "" {
		s.status.WaitsFor = "postgres"
	}
}
