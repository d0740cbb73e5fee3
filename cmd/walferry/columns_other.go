//go:build !unix

package main

import "io"

// columns returns 0, because the width of a terminal is not known on this system.
func columns(io.Writer) int { return 0 }
