package connect

import (
	"context"
	"strconv"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/node/admin"
)

// LetterNotes returns, for each dead-letter topic, a warning about the share groups that would
// stall if the topic stopped taking dead letters. It knows only the groups whose configurations the
// user may list and read.
func LetterNotes(ctx context.Context, a admin.Client) map[string]string {
	names, err := a.Configured(ctx, admin.Group)
	if err != nil {
		return nil
	}
	described, err := a.Configs(ctx, admin.Group, names)
	if err != nil {
		return nil
	}
	groups := map[string][]string{}
	for _, g := range described {
		if topic := strings.TrimSpace(g.Value(config.DeadLetterTopicKey)); topic != "" {
			groups[topic] = append(groups[topic], strconv.Quote(g.Name))
		}
	}
	notes := map[string]string{}
	for topic, all := range groups {
		notes[topic] = "this is the dead-letter topic of " + human.List(all, 5) +
			"; while it takes no letters, a share group keeps its dead records, and stops once they fill its window"
	}
	return notes
}
