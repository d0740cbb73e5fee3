package main

import (
	"context"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strings"
)

// findBase takes the file that --base names as the base build. If there is no such file, it names a commit.
func (h *harness) findBase(ctx context.Context, base string) error {
	if info, err := os.Stat(base); err != nil || !info.Mode().IsRegular() {
		h.say("building %s", base)
		return h.buildBase(ctx, base)
	}
	path, err := filepath.Abs(base)
	h.bed.base = path
	h.results.BaseBinary = filepath.Base(path)
	return err
}

// buildBase builds walferry as of a commit, with that commit's own `make build`. All files are in the testbed's directory.
func (h *harness) buildBase(ctx context.Context, commit string) error {
	source := filepath.Join(h.bed.dir, "base")
	if err := os.Mkdir(source, 0o700); err != nil {
		return err
	}
	archive := source + ".tar"
	for _, args := range [][]string{
		{"git", "archive", "--output", archive, commit},
		{"tar", "-xf", archive, "-C", source},
		{"make", "-C", source, "build"},
	} {
		if output, err := exec.CommandContext(ctx, args[0], args[1:]...).CombinedOutput(); err != nil {
			return fmt.Errorf("--base %s: %s: %w: %s", commit, args[0], err, output)
		}
	}
	hash, err := exec.CommandContext(ctx, "git", "rev-parse", "--short", commit).Output()
	h.results.Base = strings.TrimSpace(string(hash))
	h.bed.base = filepath.Join(source, "bin", "walferry")
	return err
}

// buildProfiled builds the working tree's walferry so that it can write CPU profiles, and measures that instead. dir gets both.
func (bed *testbed) buildProfiled(ctx context.Context, dir string) (err error) {
	if bed.profiles, err = filepath.Abs(dir); err != nil {
		return err
	}
	bed.walferry = filepath.Join(bed.profiles, "walferry")
	cmd := exec.CommandContext(ctx, "go", "build", "-trimpath", "-tags", "profile", "-o", bed.walferry, "./cmd/walferry")
	cmd.Env = append(os.Environ(), "CGO_ENABLED=0")
	if output, err := cmd.CombinedOutput(); err != nil {
		return fmt.Errorf("--profile: go build: %w: %s", err, output)
	}
	return nil
}

// binary returns the path of the walferry build that a contestant runs.
func (bed *testbed) binary(contestant string) string {
	if contestant == baseBuild {
		return bed.base
	}
	return bed.walferry
}
