package config

import (
	"cmp"
	"errors"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
)

// Secrets is a mapping whose values are never shown. Sections have a pointer to it, so that they stay comparable.
type Secrets map[string]Secret

func (s *Secrets) all() Secrets {
	if s == nil {
		return nil
	}
	return *s
}

// readHeaders reads the keys headers and header_files of the section at path. refuse says why a canonical name is not allowed there, or "".
func readHeaders(path string, values, files *Secrets, refuse func(name string) string) (http.Header, error) {
	header := http.Header{}
	for _, part := range []struct {
		key string
		all Secrets
	}{{"headers", values.all()}, {"header_files", files.all()}} {
		for _, name := range slices.Sorted(maps.Keys(part.all)) {
			if !isHeaderName(name) { // not shown: it may be a whole line with its value
				return nil, &keyError{path + "." + part.key, errors.New("has a key that is not the name of an HTTP header")}
			}
			key, value := path+"."+part.key+"."+name, part.all[name].Reveal()
			if part.key == "header_files" {
				var err error
				if value, err = readSecret(key, value); err != nil {
					return nil, err
				}
			}
			value = strings.TrimSpace(value)
			if problem := cmp.Or(headerProblem(header, name, value), refuse(http.CanonicalHeaderKey(name))); problem != "" {
				return nil, &keyError{key, errors.New(problem)}
			}
			header.Set(name, value)
		}
	}
	return header, nil
}

func isHeaderName(name string) bool {
	return consistsOf(strings.ToLower(name), lower+digits+"!#$%&'*+-.^_`|~")
}

func headerProblem(earlier http.Header, name, value string) string {
	switch name = http.CanonicalHeaderKey(name); {
	case !isPrintable(value):
		return "must give one line of printable ASCII"
	case earlier.Get(name) != "":
		return "names a header that is set already"
	case slices.Contains([]string{"Host", "Connection", "Content-Length", "Transfer-Encoding", "Accept-Encoding"}, name):
		return "must be left out: the HTTP client sets it"
	}
	return ""
}

// withHeaders is an HTTP transport that adds headers to the requests for one server. A redirect to another server does not get them.
type withHeaders struct {
	next   http.RoundTripper
	server string // a URL
	header http.Header
}

func (t withHeaders) RoundTrip(request *http.Request) (*http.Response, error) {
	if server, err := url.Parse(t.server); err == nil && server.Scheme == request.URL.Scheme && server.Host == request.URL.Host {
		request = request.Clone(request.Context())
		maps.Copy(request.Header, t.header)
	}
	return t.next.RoundTrip(request)
}
