package servers

import (
	"context"
	"errors"
	"fmt"
	"os"
	"os/exec"
	"path/filepath"
	"strconv"
)

// NATSVersion is the version of nats-server. Later ones need Go 1.27.
const NATSVersion = "v2.15.3"

// NATSBinary returns the path of nats-server. The first call builds it from its Go module, which our go.mod does not name, and tells
// say, if that is not nil.
func NATSBinary(ctx context.Context, say func(string, ...any)) (string, error) {
	var caches []string
	if home, err := fetched(); err == nil {
		caches = append(caches, filepath.Join(home, "unpacked"))
	}
	for _, base := range cacheDirs() {
		caches = append(caches, filepath.Join(base, "walferry-servers-"+strconv.Itoa(os.Geteuid())))
	}
	var buildErr error
	build := func(dir string) error {
		if say != nil {
			say("building nats-server %s, once, into %s", NATSVersion, filepath.Dir(dir))
		}
		install := exec.Command("go", "install", "-trimpath", "-ldflags", "-s -w", "github.com/nats-io/nats-server/v2@"+NATSVersion)
		install.Env = append(os.Environ(), "GOBIN="+dir, "GOFLAGS=", "CGO_ENABLED=0")
		if output, err := runCommand(ctx, install, nil); err != nil {
			buildErr = fmt.Errorf("build nats-server %s (it needs the go command, and the network or GOPROXY): %w\n%s", NATSVersion, err, output)
		}
		return buildErr
	}
	var errs []error
	for _, cache := range caches {
		dir, err := filledIn(cache, "nats-server-"+NATSVersion, nil, build)
		if err == nil || buildErr != nil {
			return filepath.Join(dir, "nats-server"), err
		}
		errs = append(errs, err)
	}
	return "", fmt.Errorf("no place for nats-server: %w", errors.Join(errs...))
}
