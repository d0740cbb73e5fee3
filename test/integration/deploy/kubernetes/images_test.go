//go:build kubernetes && linux

package kubernetes_test

import (
	"archive/tar"
	"bytes"
	"crypto/sha256"
	"encoding/json"
	"errors"
	"fmt"
	"os"
	"regexp"
	"runtime"
	"strings"

	"github.com/walferry/walferry/internal/testkit/repo"
)

// image has one program, which is its entry point.
type image struct {
	name    string
	tags    []string
	program string // its path outside of the image
	env     []string
}

// walferryImage returns the stand-in for the image of deploy/Dockerfile. The tag "next" is for an upgrade.
func walferryImage() (image, error) {
	dockerfile, err := os.ReadFile(repo.Path("deploy/Dockerfile"))
	if err != nil {
		return image{}, err
	}
	env := regexp.MustCompile(`(?m)^ENV (PATH=.*)$`).FindSubmatch(dockerfile)
	if env == nil {
		return image{}, errors.New("deploy/Dockerfile sets no PATH")
	}
	variables := strings.Fields(strings.ReplaceAll(string(env[1]), "$PATH", "/usr/bin"))
	return image{name: "walferry", tags: []string{"dev", "next"}, program: os.Getenv("WALFERRY_TEST_BINARY"), env: variables}, nil
}

// archive returns the image as `docker save` would write it.
func (i image) archive() ([]byte, error) {
	program, err := os.ReadFile(i.program)
	if err != nil {
		return nil, err
	}
	layer, err := tarOf(map[string][]byte{i.name: program})
	if err != nil {
		return nil, err
	}
	config, err := json.Marshal(map[string]any{
		"architecture": runtime.GOARCH,
		"os":           "linux",
		"config":       map[string]any{"User": "65532", "Entrypoint": []string{"/" + i.name}, "Env": i.env},
		"rootfs":       map[string]any{"type": "layers", "diff_ids": []string{fmt.Sprintf("sha256:%x", sha256.Sum256(layer))}},
	})
	if err != nil {
		return nil, err
	}
	var names []string
	for _, tag := range i.tags {
		names = append(names, i.name+":"+tag)
	}
	manifest, err := json.Marshal([]any{map[string]any{"Config": "config.json", "RepoTags": names, "Layers": []string{"layer.tar"}}})
	if err != nil {
		return nil, err
	}
	return tarOf(map[string][]byte{"manifest.json": manifest, "config.json": config, "layer.tar": layer})
}

func tarOf(files map[string][]byte) ([]byte, error) {
	var archive bytes.Buffer
	w := tar.NewWriter(&archive)
	for name, content := range files {
		if err := w.WriteHeader(&tar.Header{Name: name, Mode: 0o755, Size: int64(len(content))}); err != nil {
			return nil, err
		}
		if _, err := w.Write(content); err != nil {
			return nil, err
		}
	}
	err := w.Close()
	return archive.Bytes(), err
}
