package connection

import (
	"fmt"
	"slices"
	"strings"

	"github.com/walferry/walferry/internal/testkit/world"
)

// awaitOneOf waits until the command has logged one of the texts.
func awaitOneOf(c *world.Command, texts ...string) {
	c.T.Helper()
	world.Await(c.T, "a line of the log", func() error {
		if log := c.Stderr(); !slices.ContainsFunc(texts, func(text string) bool { return strings.Contains(log, text) }) {
			return fmt.Errorf("none has %q", texts)
		}
		return nil
	})
}
