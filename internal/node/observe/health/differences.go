package health

import (
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// Settings has a digest of each key that must be equal on all nodes. Nodes send it to each other as
// JSON.
type Settings map[string]string

// ApplyFileKey stands for the content of the file in Settings.
const ApplyFileKey = "apply.file"

// Differences returns the keys in which nodes differ, sorted. A node without a digest of a key, as
// one of another release, does not count for that key.
func Differences(nodes map[kafka.BrokerID]Settings) []api.Difference {
	byKey, groupOf := map[string][][]kafka.BrokerID{}, map[[2]string]int{}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		for key, digest := range nodes[id] {
			i, ok := groupOf[[2]string{key, digest}]
			if !ok {
				i, byKey[key] = len(byKey[key]), append(byKey[key], nil)
				groupOf[[2]string{key, digest}] = i
			}
			byKey[key][i] = append(byKey[key][i], id)
		}
	}
	all := []api.Difference{}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		if len(byKey[key]) > 1 {
			all = append(all, api.Difference{Key: key, Nodes: byKey[key]})
		}
	}
	return all
}

// DifferenceText returns a text such as "acl differs between nodes 1, 2 and node 3".
func DifferenceText(d api.Difference) string {
	var groups []string
	for _, ids := range d.Nodes {
		noun := "nodes "
		if len(ids) == 1 {
			noun = "node "
		}
		groups = append(groups, noun+list(ids))
	}
	return d.Key + " differs between " + strings.Join(groups, " and ")
}

// differentSettings returns the problems of keys that must be equal.
func (f *Facts) differentSettings() []api.HealthProblem {
	problems := f.differentFiles()
	var texts []string
	for _, d := range f.Differences {
		if d.Key != ApplyFileKey || problems == nil {
			texts = append(texts, DifferenceText(d))
		}
	}
	if texts == nil {
		return problems
	}
	return append(problems, api.HealthProblem{
		Kind: "settings_differ", Severity: api.HealthWarning, Summary: "The nodes differ in keys that must be equal",
		Why: strings.Join(texts, "; "), Next: "Give all nodes the same values, and restart those that change.",
		Command: "chronik cluster status --check",
	})
}
