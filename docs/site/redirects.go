package main

import (
	"fmt"
	"path/filepath"
	"slices"
	"strings"
)

// redirects maps each former page to its successor. Releases name many of these pages in their messages.
var redirects = map[string]string{
	"brokers.md":           "guides/brokers.md",
	"catch-up.md":          "guides/catch-up.md",
	"dead-letters.md":      "guides/dead-letters.md",
	"debezium.md":          "guides/debezium.md",
	"events.md":            "guides/records.md",
	"exactly-once.md":      "guides/kafka.md#exactly-once",
	"guides/prune.md":      "guides/verify.md#delete-old-rows",
	"guides/traces.md":     "guides/operate.md#traces",
	"high-availability.md": "guides/high-availability.md",
	"install.md":           "guides/install.md",
	"limits.md":            "reference/limits.md",
	"migrations.md":        "guides/migrations.md",
	"moving.md":            "guides/moving.md",
	"nats.md":              "guides/nats.md",
	"operate.md":           "guides/operate.md",
	"polling.md":           "guides/polling.md",
	"providers.md":         "guides/providers.md",
	"quick-start.md":       "tutorial/demo.md",
	"rabbitmq.md":          "guides/rabbitmq.md",
	"recover.md":           "guides/resend.md#if-walferry-cannot-start",
	"security.md":          "guides/security.md",
	"state.md":             "guides/state.md",
	"tables.md":            "guides/tables.md",
	"traces.md":            "guides/operate.md#traces",
}

const redirectPage = `<!doctype html>
<html lang="en">
<meta charset="utf-8">
<meta http-equiv="refresh" content="0; url=%[1]s">
<title>This page has moved</title>
<a href="%[1]s">This page has moved.</a>
`

// writeRedirects writes a file of HTML at the address of each former page. The generator copies these files as they are.
func writeRedirects(dir string, pages []string) error {
	for former, successor := range redirects {
		page, _, _ := strings.Cut(successor, "#")
		if !slices.Contains(pages, "docs/"+page) {
			return fmt.Errorf("%s redirects to %s, which is not in the index", former, page)
		}
		toRoot := strings.Repeat("../", strings.Count(address(former), "/"))
		html := fmt.Sprintf(redirectPage, toRoot+address(successor))
		if err := write(filepath.Join(dir, address(former), "index.html"), html); err != nil {
			return err
		}
	}
	return nil
}

// address returns where the site has a page: guides/kafka.md#topics is at guides/kafka/#topics.
func address(page string) string {
	return strings.Replace(page, ".md", "/", 1)
}
