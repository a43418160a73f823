package matrix

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/node/http/api"
)

// Each function in this file returns what is wrong with the state after a step, or "".

// lostRecords describes the records that are gone, although no step has said so.
func (t *trial) lostRecords() string {
	var unexpected []string
	for _, s := range t.involved() {
		restorable := "restorable " + s.topic
		if t.before.facts[restorable] != "" && t.state.facts[restorable] == "" && !t.state.logs[s.topic].exists && !t.deleted && !t.lostBackups {
			return s.topic + " can no longer be restored"
		}
		for name, kept := range t.kept {
			if name != s.topic && !strings.Contains(name, s.name) {
				continue
			}
			now := t.state.logs[name]
			if now.err != nil {
				return fmt.Sprintf("%s cannot be read: %v", name, now.err)
			}
			for _, r := range now.lacks(kept.records, kept.compacted || t.deleted && now.compacted) {
				if t.erased != "" && r.key == t.erased {
					continue
				}
				if below := !now.exists || r.offset < now.starts[r.partition]; !t.deleted || !below || name != s.topic {
					unexpected = append(unexpected, fmt.Sprint(name, "/", r))
				}
			}
		}
	}
	var announced int64
	if t.announced != nil {
		announced = t.announced.Records + t.announced.Held
	}
	if t.scope != ofCluster {
		announced *= int64(len(t.ways))
	}
	if int64(len(unexpected)) > announced {
		return fmt.Sprintf("%d records are gone, and previews have announced %d: %.200s", len(unexpected), announced, fmt.Sprint(unexpected))
	}
	return ""
}

// survivors describes a preview whose records are still there. Its number is an estimate, so half
// of it is enough.
func (t *trial) survivors(loss *api.Loss) string {
	if loss == nil || loss.AtMost || !t.isAccepted() || !t.state.logs[t.subjects[0].topic].exists && t.scope != ofCluster {
		return ""
	}
	var deleted int64
	for name, now := range t.state.logs {
		if t.scope == ofCluster || name == t.subjects[0].topic {
			for partition, start := range t.before.logs[name].starts {
				deleted += now.starts[partition] - start
			}
		}
	}
	if 2*deleted < loss.Records {
		return fmt.Sprintf("the preview says that this %s, but only %d are gone", loss.Amount(human.Size), deleted)
	}
	return ""
}

// wrongEffect describes how the state differs from what the step says.
func (t *trial) wrongEffect() string {
	if !t.mayChange() || !t.isAccepted() {
		if changes := t.changes(); len(changes) > 0 {
			return fmt.Sprintf("it %v, and has changed %q", t.answers[t.ways[0]], changes)
		}
		return ""
	}
	for _, way := range t.ways {
		s, a := t.subjectOf(way), t.answers[way]
		switch adds, removes, copied := s.expand(t.adds), s.expand(t.removes), s.expand(t.copies); {
		case a.refused:
		case adds != "" && !t.state.facts.has(adds):
			return fmt.Sprintf("%s %v, but the state lacks %q", way.name, a, adds)
		case removes != "" && t.state.facts.has(removes):
			return fmt.Sprintf("%s %v, but the state still has %q", way.name, a, removes)
		case copied != "":
			log := t.state.logs[copied]
			if lost := log.lacks(s.records, t.kept[s.topic].compacted); len(lost) > 0 || !log.exists {
				return fmt.Sprintf("%s %v, but %s lacks the records %v", way.name, a, copied, lost)
			}
		}
	}
	return ""
}

// unequalEffects describes how the ways have changed their subjects differently.
func (t *trial) unequalEffects() string {
	if t.scope == ofCluster { // see perform
		return ""
	}
	changes := t.state.facts.since(t.before.facts)
	effect := func(way *way) (lines []string) {
		for _, change := range changes {
			if name := t.subjectOf(way).name; strings.Contains(change, name) {
				lines = append(lines, strings.ReplaceAll(change, name, "NAME"))
			}
		}
		return lists.Set(lines)
	}
	for _, way := range t.ways[1:] {
		if first, other := effect(t.ways[0]), effect(way); !slices.Equal(first, other) {
			return fmt.Sprintf("%s changes %q, but %s changes %q", t.ways[0].name, first, way.name, other)
		}
	}
	return ""
}
