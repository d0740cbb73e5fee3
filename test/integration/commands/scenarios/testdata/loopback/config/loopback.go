package config

// Loopback is a listener of a test, which gets each event in an HTTP request.
type Loopback struct {
	// URL is where the events are posted.
	URL string `yaml:"url"`
}

// IsSet reports whether events go to the listener.
func (l Loopback) IsSet() bool { return l.URL != "" }
