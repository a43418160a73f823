package erasure

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// A search cannot find what an earlier erasure has already taken from the leaders. Suppose that
// erasure 1 waits for a follower, and that the user repeats it. Erasure 2 finds nothing, and would
// be complete while the follower has the records. Selectors are not stored, so nobody can tell a
// repetition from another customer's erasure. Each place therefore waits for that place of all
// earlier erasures that take something from a searched topic.

func awaitsKey(id kafka.TopicID) string { return "awaits " + id.String() }

// AwaitEarlier makes an erasure wait for the earlier ones in a topic that it has not searched. It
// changes metadata.Erase.State.
func AwaitEarlier(state map[string]string, topic kafka.TopicID) { state[awaitsKey(topic)] = "true" }

// waitForEarlier gives a reason to each place that only earlier erasures hold up. It names the
// oldest, so that a receipt seldom changes while they complete.
func waitForEarlier(img *metadata.Image, e *metadata.Erasure, waiting map[string]string) {
	for earlier := range img.PendingErasures() {
		if earlier.ID >= e.ID {
			return
		}
		for _, place := range earlier.Places {
			if waiting[place.Name] == "" && place.Done.IsZero() && hidesFrom(earlier, e) {
				waiting[place.Name] = fmt.Sprintf("erasure %d is not done, and may have records that this one "+
					"could no longer find; see chronik erasures %d", earlier.ID, earlier.ID)
			}
		}
	}
}

// hidesFrom reports whether an earlier erasure takes records or tags where e has looked for some.
func hidesFrom(earlier, e *metadata.Erasure) bool {
	for _, t := range earlier.Topics {
		if slices.Contains(e.Searched, t.ID) || e.State[awaitsKey(t.ID)] != "" {
			return true
		}
	}
	for key := range earlier.State {
		hex, tags := strings.CutPrefix(key, metadata.EndsTags)
		if tags && slices.ContainsFunc(e.Searched, func(id kafka.TopicID) bool { return id.Hex() == hex }) {
			return true
		}
	}
	return false
}
