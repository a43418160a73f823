package link

import (
	"fmt"
	"maps"
	"slices"
)

// Severity says how much a finding matters.
type Severity string

// The severities.
const (
	Blocker Severity = "error"   // the topics cannot move like this
	Warning Severity = "warning" // clients may notice, unless the operator acts
	Notice  Severity = "note"    // a difference by design
)

// Finding is something that a link does not copy, or that differs between the two clusters.
type Finding struct {
	Severity Severity `json:"severity"`
	About    string   `json:"about"` // such as "topics" or "acls"
	Text     string   `json:"text"`
}

type findings []Finding

func (f *findings) add(s Severity, about, format string, args ...any) {
	*f = append(*f, Finding{s, about, fmt.Sprintf(format, args...)})
}

// tally groups names by a statement about them, so that thousands of names yield one finding.
type tally map[string][]string

func (t tally) add(statement, name string) { t[statement] = append(t[statement], name) }

// addAll adds a finding for each statement. format gets the statement, then the names.
func (f *findings) addAll(s Severity, about, format string, t tally) {
	const statementsMax = 50
	for i, statement := range slices.Sorted(maps.Keys(t)) {
		if i == statementsMax {
			f.add(s, about, "and %d more like these", len(t)-i)
			break
		}
		f.add(s, about, format, statement, someOf(t[statement]))
	}
}

// someOf lists the first names in sorted order, each once.
func someOf(names []string) string { return some(slices.Compact(slices.Sorted(slices.Values(names)))) }
