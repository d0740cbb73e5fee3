package repo

import (
	"go/ast"
	"go/parser"
	"go/token"
	"io/fs"
	"os"
	"strings"
)

// Source is a parsed Go file.
type Source struct {
	*ast.File
	// Path is relative to the root of the repository.
	Path string

	positions *token.FileSet
}

// Line returns the line at which a node of the file begins.
func (s Source) Line(node ast.Node) int { return s.positions.Position(node.Pos()).Line }

// Sources parses the Go files of all modules, whatever their build tags.
// It leaves out testdata and hidden folders.
func Sources() ([]Source, error) {
	root, err := Root()
	if err != nil {
		return nil, err
	}
	var sources []Source
	positions := token.NewFileSet()
	err = fs.WalkDir(os.DirFS(root), ".", func(path string, entry fs.DirEntry, err error) error {
		if err != nil {
			return err
		}
		hidden := path != "." && strings.HasPrefix(entry.Name(), ".")
		if entry.IsDir() && (hidden || entry.Name() == "testdata") {
			return fs.SkipDir
		}
		if entry.IsDir() || !strings.HasSuffix(path, ".go") {
			return nil
		}
		file, err := parser.ParseFile(positions, root+"/"+path, nil, parser.SkipObjectResolution)
		sources = append(sources, Source{File: file, Path: path, positions: positions})
		return err
	})
	return sources, err
}
