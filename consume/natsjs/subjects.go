package natsjs

import (
	"cmp"
	"fmt"
	"regexp"
	"slices"
	"strconv"
	"strings"

	"github.com/nats-io/nats.go/jetstream"
)

// The tokens of a transform's destination that the server computes. Each other function yields one token.
var (
	numberToken   = regexp.MustCompile(`(?i)\{\{\s*(?:partition|random)\s*\(\s*(\d+)`)
	severalTokens = regexp.MustCompile(`(?i)\{\{\s*(?:split|slice)`)
	anyToken      = regexp.MustCompile(`^\$\d+$|\{\{`)
)

func legalSubject(subject string) bool {
	tokens := strings.Split(subject, ".")
	return !strings.ContainsAny(subject, " \t\r\n") && !slices.Contains(tokens, "") && !slices.Contains(tokens[:len(tokens)-1], ">")
}

// overlap reports whether a subject exists that both filters match.
func overlap(a, b string) bool {
	first, second := strings.Split(a, "."), strings.Split(b, ".")
	for i := range min(len(first), len(second)) {
		if first[i] == ">" || second[i] == ">" {
			return true
		}
		if first[i] != second[i] && first[i] != "*" && second[i] != "*" {
			return false
		}
	}
	return len(first) == len(second)
}

// yields reports whether the destination of a transform can become a subject that the filter matches.
func yields(destination, filter string) bool {
	tokens := strings.Split(destination, ".")
	wanted := strings.Split(filter, ".")
	for i, token := range tokens {
		count, isNumber := numbersOf(token)
		switch {
		case severalTokens.MatchString(token):
			return overlap(strings.Join(append(tokens[:i], ">"), "."), filter)
		case isNumber && i < len(wanted) && !matchesNumberBelow(wanted[i], count):
			return false
		case anyToken.MatchString(token):
			tokens[i] = "*"
		}
	}
	return overlap(strings.Join(tokens, "."), filter)
}

// numbersOf returns how many numbers a token such as {{partition(4)}} can become.
func numbersOf(token string) (count int, ok bool) {
	found := numberToken.FindStringSubmatch(token)
	if found == nil {
		return 0, false
	}
	count, err := strconv.Atoi(found[1])
	return max(count, 1), err == nil
}

func matchesNumberBelow(token string, limit int) bool {
	n, err := strconv.Atoi(token)
	isNumber := err == nil && n >= 0 && strconv.Itoa(n) == token
	isWildcard := token == "*" || token == ">"
	isBelow := isNumber && n < limit
	return isWildcard || isBelow
}

// describe returns the filters for the destination of a transform, such as "part.0.> to part.3.>".
func describe(destination string) string {
	tokens := strings.Split(destination, ".")
	if i := slices.IndexFunc(tokens, severalTokens.MatchString); i >= 0 {
		tokens = append(tokens[:i], ">")
	}
	first := slices.Clone(tokens)
	last := slices.Clone(tokens)
	for i, token := range tokens {
		if count, ok := numbersOf(token); ok {
			first[i] = "0"
			last[i] = strconv.Itoa(count - 1)
		} else if anyToken.MatchString(token) {
			first[i] = "*"
			last[i] = "*"
		}
	}
	if slices.Equal(first, last) {
		return strings.Join(first, ".")
	}
	return strings.Join(first, ".") + " to " + strings.Join(last, ".")
}

// checkTransform returns a fatal error if a stream takes subjects of the filter, and stores them where the filter cannot match them.
func checkTransform(cfg *jetstream.StreamConfig, filter string) error {
	transform := cfg.SubjectTransform
	if transform == nil || transform.Destination == "" {
		return nil
	}
	applies := overlap(cmp.Or(transform.Source, ">"), filter)
	if !applies || yields(transform.Destination, filter) {
		return nil
	}
	return fatalError{fmt.Errorf("stream %s has a subject_transform, and stores these messages as %s; name the stored subjects in Config.Topics",
		cfg.Name, describe(transform.Destination))}
}

// transformsTo reports whether a stream's own transform yields subjects of the filter.
func transformsTo(cfg *jetstream.StreamConfig, filter string) bool {
	return cfg.SubjectTransform != nil && yields(cfg.SubjectTransform.Destination, filter)
}

// copies reports whether the mirror or a source of a stream selects or yields subjects of the filter. If one copies a whole stream, the
// configuration does not say what it stores, and unknown is true.
func copies(cfg *jetstream.StreamConfig, filter string) (yes, unknown bool) {
	for _, source := range append([]*jetstream.StreamSource{cfg.Mirror}, cfg.Sources...) {
		if source == nil {
			continue
		}
		transforms := source.SubjectTransforms
		if len(transforms) == 0 {
			transforms = []jetstream.SubjectTransformConfig{{Source: source.FilterSubject}}
		}
		for _, transform := range transforms {
			stored := cmp.Or(transform.Destination, transform.Source, ">")
			if stored == ">" {
				unknown = true
			} else if yields(stored, filter) {
				yes = true
			}
		}
	}
	return yes, unknown
}

// mayStore reports whether new messages of a stream can match the filter.
func mayStore(cfg *jetstream.StreamConfig, filter string) bool {
	taken := slices.ContainsFunc(cfg.Subjects, func(subject string) bool { return overlap(subject, filter) })
	copied, unknown := copies(cfg, filter)
	return taken || copied || unknown || transformsTo(cfg, filter)
}
