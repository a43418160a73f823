package api

import (
	"fmt"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
)

// Gap is a set of partitions that a page of records lacks for the same reason.
type Gap struct {
	Partitions []int32
	Why        string
}

// Gaps returns the partitions that could not be read, grouped by the reason.
func (v *RecordsView) Gaps() (gaps []Gap) {
	for _, p := range v.Partitions {
		if p.Error == "" {
			continue
		}
		i := slices.IndexFunc(gaps, func(g Gap) bool { return g.Why == p.Error })
		if i < 0 {
			i = len(gaps)
			gaps = append(gaps, Gap{Why: p.Error})
		}
		gaps[i].Partitions = append(gaps[i].Partitions, p.Partition)
	}
	return gaps
}

// Names names the partitions, as in "partitions 2, 5".
func (g Gap) Names() string {
	const namedMax = 20
	numbers := lists.Map(g.Partitions, func(p int32) string { return fmt.Sprint(p) })
	return human.Plural(len(numbers), "partition") + " " + human.List(numbers, namedMax)
}
