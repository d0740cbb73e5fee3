//go:build profile

package main

import (
	"os"
	"runtime/pprof"

	"github.com/spf13/cobra"
)

// With the build tag profile, a command writes its CPU profile to the file that WALFERRY_CPU_PROFILE names. The benchmark's --profile uses it.
func init() {
	path := os.Getenv("WALFERRY_CPU_PROFILE")
	if path == "" {
		return
	}
	file, err := os.Create(path)
	if err == nil {
		err = pprof.StartCPUProfile(file)
	}
	if err != nil {
		printf(os.Stderr, "walferry: WALFERRY_CPU_PROFILE: %v\n", err)
		os.Exit(1)
	}
	cobra.OnFinalize(pprof.StopCPUProfile)
}
