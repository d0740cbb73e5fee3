// Command shop runs the shop on its own servers, and checks that it stays consistent.
package main

import (
	"os"

	"github.com/walferry/walferry/examples/shop/internal/harness"
)

func main() { os.Exit(harness.Main(harness.Styles())) }
