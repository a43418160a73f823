package group

import (
	"maps"
	"slices"
	"strings"
)

// toRevoke precedes the partitions in a member's WaitsFor text.
const toRevoke = "to revoke "

// KeepTopics removes the topics that keep rejects from the view. If there are any, it also clears
// the free texts that could name them.
func (v *View) KeepTopics(keep func(topic string) bool) {
	removed := false
	remove := func(topic string) bool {
		other := !keep(topic)
		removed = removed || other
		return other
	}
	v.Offsets = slices.DeleteFunc(v.Offsets, func(o OffsetView) bool { return remove(o.Topic) })
	v.Shares = slices.DeleteFunc(v.Shares, func(s ShareView) bool { return remove(s.Topic) })
	for producer, partitions := range v.Pending {
		v.Pending[producer] = slices.DeleteFunc(partitions, func(name string) bool {
			topic, _, _ := strings.Cut(name, "/")
			return remove(topic)
		})
		if len(v.Pending[producer]) == 0 {
			delete(v.Pending, producer)
		}
	}
	for i := range v.Members {
		m := &v.Members[i]
		maps.DeleteFunc(m.Assigned, func(topic string, _ int) bool { return remove(topic) })
		maps.DeleteFunc(m.Partitions, func(topic string, _ []int32) bool { return remove(topic) })
	}
	if slices.ContainsFunc(v.revoked, remove) {
		for i := range v.Members {
			v.Members[i].Waits = withoutPartitions(v.Members[i].Waits)
		}
		for i, sentence := range v.WaitsFor {
			v.WaitsFor[i] = withoutPartitions(sentence)
		}
	}
	if slices.ContainsFunc(v.unfit, remove) {
		v.WaitsFor[0] = fittingTopics
	}
	if removed {
		for i := range v.History {
			v.History[i].Reason = ""
		}
	}
}

func withoutPartitions(sentence string) string {
	if at := strings.LastIndex(sentence, toRevoke); at >= 0 {
		return sentence[:at] + toRevoke + "partitions"
	}
	return sentence
}
