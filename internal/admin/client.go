package admin

import (
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"time"
)

// URL returns the URL of path on the admin server. If the server listens on all interfaces, the URL uses 127.0.0.1.
func URL(listen, path string) (string, error) {
	if listen == "" {
		return "", errors.New("admin.listen is empty: there is no address to ask")
	}
	host, port, err := net.SplitHostPort(listen)
	if err != nil {
		return "", fmt.Errorf("admin.listen: %w", err)
	}
	if ip := net.ParseIP(host); host == "" || ip != nil && ip.IsUnspecified() {
		host = "127.0.0.1"
	}
	return "http://" + net.JoinHostPort(host, port) + path, nil
}

// Get sends an HTTP GET request and returns the response body. Any status other than 200 is an error.
func Get(url string) ([]byte, error) {
	response, err := (&http.Client{Timeout: 3 * time.Second}).Get(url)
	if err != nil {
		return nil, err
	}
	defer func() { _ = response.Body.Close() }() // a close error does not matter once the body has been read
	body, err := io.ReadAll(io.LimitReader(response.Body, 16<<20))
	if err == nil && response.StatusCode != http.StatusOK {
		err = fmt.Errorf("%s answers %s: %s", url, response.Status, body)
	}
	return body, err
}
