package main

import (
	"errors"
	"fmt"
	"os"
	"path/filepath"
	"slices"
	"strings"
)

// redirects maps each former page to its successor. Releases name many of these pages in their messages.
var redirects = map[string]string{
	"brokers.md":                 "guides/brokers.md",
	"catch-up.md":                "guides/catch-up.md",
	"concepts/delivery.md":       "reference/delivery.md#the-states-of-an-event",
	"concepts/glossary.md":       "concepts/how-it-works.md#glossary",
	"dead-letters.md":            "guides/dead-letters.md",
	"debezium.md":                "guides/debezium.md",
	"events.md":                  "guides/records.md",
	"exactly-once.md":            "guides/exactly-once.md",
	"guides/from-debezium.md":    "guides/debezium.md#questions-from-debeziums-users",
	"guides/prune.md":            "guides/verify.md#delete-old-rows",
	"guides/resend.md":           "guides/on-call.md#halted-the-slot-is-lost",
	"guides/sagas.md":            "../saga/README.md",
	"guides/traces.md":           "guides/operate.md#traces",
	"guides/troubleshooting.md":  "guides/on-call.md",
	"high-availability.md":       "guides/high-availability.md",
	"install.md":                 "guides/install.md",
	"limits.md":                  "reference/limits.md",
	"migrations.md":              "guides/migrations.md",
	"moving.md":                  "guides/moving.md",
	"nats.md":                    "guides/nats.md",
	"operate.md":                 "guides/operate.md",
	"polling.md":                 "guides/polling.md",
	"providers.md":               "guides/providers.md",
	"quick-start.md":             "tutorial/demo.md",
	"rabbitmq.md":                "guides/rabbitmq.md",
	"recover.md":                 "guides/on-call.md#halted-the-slot-is-lost",
	"reference/saga-protocol.md": "../saga/PROTOCOL.md",
	"security.md":                "guides/security.md",
	"state.md":                   "guides/state.md",
	"tables.md":                  "guides/tables.md",
	"traces.md":                  "guides/operate.md#traces",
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
		target, err := targetOf(former, successor, pages)
		if err != nil {
			return fmt.Errorf("%s redirects to %s: %w", former, successor, err)
		}
		html := fmt.Sprintf(redirectPage, target)
		if err := write(filepath.Join(dir, address(former), "index.html"), html); err != nil {
			return err
		}
	}
	return nil
}

// targetOf returns the link from a former page to its successor,
// which is a page of the site or another file of the repository.
func targetOf(former, successor string, pages []string) (string, error) {
	if file, outside := strings.CutPrefix(successor, "../"); outside {
		_, err := os.Stat(file)
		return repository + file, err
	}
	page, _, _ := strings.Cut(successor, "#")
	if !slices.Contains(pages, "docs/"+page) {
		return "", errors.New("that page is not in the index")
	}
	toRoot := strings.Repeat("../", strings.Count(address(former), "/"))
	return toRoot + address(successor), nil
}

// address returns where the site has a page: guides/kafka.md#topics is at guides/kafka/#topics.
func address(page string) string {
	return strings.Replace(page, ".md", "/", 1)
}
