package schema

import (
	"net/url"
	"path"
	"strings"

	"github.com/twmb/franz-go/pkg/sr"
)

// A context is a namespace for subjects and IDs in Confluent's registry. A subject names its context as in :.shop:orders-value. One that does
// not is in the context of a URL that ends in /contexts/.shop, and else in the default context. Answers always name the context.

// splitSubject returns the context that a subject names, with its colons, and the rest.
func splitSubject(subject string) (prefix, name string) {
	if !strings.HasPrefix(subject, ":.") {
		return "", subject
	}
	_, name, _ = strings.Cut(subject[1:], ":")
	return subject[:len(subject)-len(name)], name
}

// contextName returns the name of a context without the punctuation that its spellings differ in. That of the default context is empty.
func contextName(spelled string) string { return strings.TrimPrefix(strings.Trim(spelled, ":"), ".") }

// contextOfURL returns the context that the URL of a client names, or "".
func contextOfURL(client *sr.Client) string {
	urls, _ := client.OptValue(sr.URLs).([]string)
	u, err := url.Parse(urls[0]) // a client has at least one
	if err != nil {
		return ""
	}
	if parent, name := path.Split(path.Clean(u.Path)); strings.HasSuffix(parent, "/contexts/") {
		return name
	}
	return ""
}
