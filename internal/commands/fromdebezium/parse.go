package fromdebezium

import (
	"bytes"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"regexp"

	"github.com/magiconair/properties"

	"github.com/walferry/walferry/internal/config"
	"github.com/walferry/walferry/internal/lib/jsondepth"
)

var (
	// preamble matches the white space and the comments before the first setting, in any of the formats.
	preamble = regexp.MustCompile(`^(?:\s+|(?:#|!|//).*|/\*(?s:.*?)\*/)*`)
	// jsonComment also matches strings, so that the comment marks in them are passed over.
	jsonComment = regexp.MustCompile(`"(?:[^"\\\n]|\\.)*"|(?:#|//).*|/\*(?s:.*?)\*/`)
	yamlStart   = regexp.MustCompile(`^(?:---|%YAML|- |["']?[\w.%/-]+["']?:[\s\x{a0}])`)
	yamlOnly    = regexp.MustCompile(`(?m)^(?:---|\s*- |\s*["']|\s*[\w.%/-]+:\s*(?:$|["'{\[|>&]|.*\s#))`)
	// fence matches the lines around a block of code that was copied from Markdown.
	fence        = regexp.MustCompile("(?m)^```\\w*[ \t]*$")
	propertyLine = regexp.MustCompile(`(?m)^[\w.%-]+\s*=`)
)

// parse reads JSON, YAML, properties or variables, and returns the connectors and workers in it. It drops the errors of the parsers,
// because they quote the file.
func parse(data []byte) ([]definition, error) {
	if err := config.CheckSize(data); err != nil {
		return nil, err
	}
	data = bytes.ReplaceAll(bytes.ReplaceAll(data, []byte("\r\n"), []byte("\n")), []byte("\r"), []byte("\n"))
	data = fence.ReplaceAll(data, nil)
	var tree any
	var err error
	switch start := data[len(preamble.Find(data)):]; {
	case len(start) == 0:
		return nil, errors.New("the file is empty, or has only comments")
	case bytes.IndexByte(data, 0) >= 0:
		return nil, errors.New("the file is not text: save it as UTF-8")
	case start[0] == '{' || start[0] == '[':
		tree, err = parseJSON(data)
	case yamlStart.Match(start) && yamlOnly.Match(start) && !propertyLine.Match(start): // properties may have colons too
		tree, err = config.ParseYAML(data)
	default:
		return parseLines(string(data))
	}
	if err != nil {
		return nil, err
	}
	return search(tree, "", nil)
}

var trailingComma = regexp.MustCompile(`,\s*[}\]]$`)

// lineOf returns the number of the line on which a text ends.
func lineOf(text []byte) int { return 1 + bytes.Count(text, []byte("\n")) }

func parseJSON(data []byte) (tree any, err error) {
	data = jsonComment.ReplaceAllFunc(data, func(match []byte) []byte {
		if match[0] == '"' {
			return match
		}
		return append(bytes.Repeat([]byte("\n"), bytes.Count(match, []byte("\n"))), ' ')
	})
	if jsondepth.Of(data) > config.MaxDepth {
		return nil, fmt.Errorf("too deep: the limit is %d levels", config.MaxDepth)
	}
	if syntax, ok := errors.AsType[*json.SyntaxError](json.Unmarshal(data, new(json.RawMessage))); ok {
		read := data[:syntax.Offset]
		if comma := trailingComma.FindIndex(read); comma != nil {
			return nil, fmt.Errorf("line %d has a comma before a closing bracket, which JSON does not allow", lineOf(read[:comma[0]]))
		}
		return nil, fmt.Errorf("line %d is not valid JSON", lineOf(read))
	}
	decoder := json.NewDecoder(bytes.NewReader(data))
	decoder.UseNumber()
	return tree, decoder.Decode(&tree)
}

// parseLines reads Java properties and lines that set variables. One file may have both, as Debezium Server reads both.
func parseLines(text string) ([]definition, error) {
	variables, rest, err := cutVariables(text)
	if err != nil {
		return nil, err
	}
	p, err := (&properties.Loader{Encoding: properties.UTF8, DisableExpansion: true}).LoadBytes([]byte(rest))
	if err != nil {
		return nil, errors.New("the file is neither JSON nor Java properties, YAML or variables")
	}
	values := p.Map()
	maps.Copy(values, variables)
	return define("", values), nil
}
