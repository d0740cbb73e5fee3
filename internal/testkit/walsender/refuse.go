package walsender

import "github.com/jackc/pgx/v5/pgproto3"

// Step is something that Config.Refuse can make fail.
type Step int

// The steps of a session.
const (
	SQLLogin Step = iota
	ReplicationLogin
	StartReplication
	Sending // a message of the stream
)

// Refusal is the text of the errors that Config.Refuse causes.
const Refusal = "the script refuses this"

// refusal returns the SQLSTATE with which a step fails, or "".
func (s *Server) refusal(step Step, data []byte) string {
	if s.config.Refuse == nil {
		return ""
	}
	return s.config.Refuse(step, data)
}

// fail ends the stream with an ERROR, which the caller sends. The caller holds the server's lock.
func (st *stream) fail(code string) pgproto3.BackendMessage {
	st.session.release()
	st.session.enqueue(&pgproto3.ReadyForQuery{TxStatus: 'I'})
	return Error(code, Refusal)
}
