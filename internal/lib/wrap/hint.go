package wrap

import "strings"

// HintLabel begins the line of a hint.
const HintLabel = "hint: "

// separateHint moves the "(hint: …)" that ends a line to a line of its own. Otherwise a command at its end would be copied with the parenthesis.
func separateHint(line string, width int) []string {
	reason, advice, ok := cutHint(line)
	if !ok {
		return []string{line}
	}
	_, indent := margin(reason, width)
	return []string{reason, strings.Repeat(" ", indent) + HintLabel + advice}
}

func cutHint(line string) (reason, advice string, ok bool) {
	reason, advice, _ = strings.Cut(line, " ("+HintLabel)
	depth := 1
	for i, c := range advice {
		switch c {
		case '(':
			depth++
		case ')':
			depth--
		}
		if depth == 0 {
			return reason, advice[:i], i == len(advice)-1
		}
	}
	return "", "", false
}
