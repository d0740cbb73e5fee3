//go:build faults

package faults

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// choose returns the rows that a list names, in the order of the matrix. An item is a name, a group such as kafka, or a number. An empty list
// means all rows.
func choose(list string) ([]matrixRow, error) {
	items := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if len(items) == 0 {
		return matrix(), nil
	}
	for _, item := range items {
		if !slices.ContainsFunc(matrix(), func(r matrixRow) bool { return r.isCalled(item) }) {
			return nil, fmt.Errorf("there is no fault %q; these exist:\n%s", item, listOfFaults())
		}
	}
	return slices.DeleteFunc(matrix(), func(r matrixRow) bool { return !slices.ContainsFunc(items, r.isCalled) }), nil
}

func (r matrixRow) isCalled(item string) bool {
	return item == r.name || item == strconv.Itoa(r.number) || strings.HasPrefix(r.name, item+"/")
}

func listOfFaults() string {
	var lines []string
	for _, r := range matrix() {
		lines = append(lines, fmt.Sprintf("%-32s  row %2d  %s\n", r.name, r.number, r.title))
	}
	slices.Sort(lines)
	return strings.Join(lines, "")
}
