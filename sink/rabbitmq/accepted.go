package rabbitmq

// These limit how many messages wait for an answer only because they are the first of their kind.
const (
	maxExchanges = 256
	maxAddresses = 32       // each key may have a routing key of its own
	smallBody    = 64 << 10 // far below any usual max_message_size
)

// address is where a message is sent to.
type address struct{ exchange, key string }

func addressOf(m *message) address { return address{m.Data.exchange, m.Topic} }

// accepted describes the messages that the server has taken. It is a guess that saves duplicates; no delivery depends on it.
type accepted struct {
	maxAddresses int
	exchanges    map[string]bool
	addresses    map[address]bool
	largest      int
}

func newAccepted(maxAddresses int) accepted {
	return accepted{maxAddresses: maxAddresses, exchanges: map[string]bool{}, addresses: map[address]bool{}, largest: smallBody}
}

// covers reports whether the server is likely to take a message. After many exchanges or addresses, it assumes that for all others.
func (a *accepted) covers(to address, size int) bool {
	return size <= a.largest && (len(a.exchanges) == maxExchanges || a.exchanges[to.exchange]) && (len(a.addresses) == a.maxAddresses || a.addresses[to])
}

func (a *accepted) add(to address, size int) {
	a.largest = max(a.largest, size)
	if len(a.exchanges) < maxExchanges {
		a.exchanges[to.exchange] = true
	}
	if len(a.addresses) < a.maxAddresses {
		a.addresses[to] = true
	}
}
