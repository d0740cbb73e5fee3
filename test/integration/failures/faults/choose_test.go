//go:build faults

package faults

import (
	"fmt"
	"slices"
	"strconv"
	"strings"
)

// choose returns the rows of a group that a list names, in the order of the matrix. An item is a name, its first part
// such as kafka, or a number. No group means all groups, and an empty list all rows.
func choose(group, list string) ([]matrixRow, error) {
	groups := matrix()
	if group != "" {
		groups = slices.DeleteFunc(groups, func(g matrixGroup) bool { return g.name != group })
	}
	if len(groups) == 0 {
		return nil, fmt.Errorf("there is no group %q; these exist:\n%s", group, listOfFaults(matrix()))
	}
	var rows []matrixRow
	for _, g := range groups {
		rows = append(rows, g.rows...)
	}
	items := strings.Fields(strings.ReplaceAll(list, ",", " "))
	if len(items) == 0 {
		return rows, nil
	}
	for _, item := range items {
		if !slices.ContainsFunc(rows, func(r matrixRow) bool { return r.isCalled(item) }) {
			return nil, fmt.Errorf("there is no fault %q among these:\n%s", item, listOfFaults(groups))
		}
	}
	return slices.DeleteFunc(rows, func(r matrixRow) bool { return !slices.ContainsFunc(items, r.isCalled) }), nil
}

func (r matrixRow) isCalled(item string) bool {
	return item == r.name || item == strconv.Itoa(r.number) || strings.HasPrefix(r.name, item+"/")
}

func listOfFaults(groups []matrixGroup) string {
	var list strings.Builder
	for _, g := range groups {
		fmt.Fprintf(&list, "GROUP=%s\n", g.name)
		for _, r := range g.rows {
			fmt.Fprintf(&list, "  %-32s  row %2d  %s\n", r.name, r.number, r.title)
		}
	}
	return list.String()
}
