package group

import (
	"context"
	"fmt"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/shell"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
)

// ConfigNotes describes the effects of a change of a group's keys, and names keys that will have no
// effect. before and after are the values set on the group. A user without DESCRIBE on the group
// gets fewer notes.
func ConfigNotes(ctx context.Context, client admin.Client, change admin.ConfigChange, before, after map[string]string) (notes []string) {
	group := change.ResourceName
	was, now := config.Default().ResolveShareGroup(before), config.Default().ResolveShareGroup(after)
	kind := typeOf(ctx, client, group)
	for _, op := range change.Configs {
		note := func(format string, args ...any) { notes = append(notes, op.Name+" "+fmt.Sprintf(format, args...)) }
		switch k := config.GroupKey(op.Name); {
		case k == nil:
		case op.Name == config.DeadLetterTopicKey && was.DeadLetterTopic != "" && now.DeadLetterTopic == "":
			note("is removed: dead records now leave no letters, including those that wait for theirs")
		case op.Value == nil && op.Name != config.ResetKey:
		case op.Value != nil && k.NoEffect != "":
			note("has no effect: %s", k.NoEffect)
		case op.Value != nil && kind != "" && kind != typeWith(op.Name):
			note("has no effect: it is for %s groups, and this is a %s group", typeWith(op.Name), kind)
		case op.Name == config.ResetKey && kind == shareType:
			topics, rest := startedTopics(ctx, client, group)
			if topics != nil {
				note("has no effect where the group has started already: %s. To move it there, stop its members and run "+
					"`chronik group reset-offsets %s --topic %s --to %s`", output.SomeOf(topics), shell.Word(group), topics[0], resetTarget(now))
			}
			if rest != nil {
				note("decides where the group starts in %s, from which no member has fetched yet", output.SomeOf(rest))
			}
		case op.Name == config.DeadLetterCopyKey && now.CopyRecord && now.DeadLetterTopic == "":
			note("has no effect without %s", config.DeadLetterTopicKey)
		case op.Name == "chronik.share.backoff.max.ms" && now.Backoff == 0:
			note("has no effect without chronik.share.backoff.ms")
		case op.Name == config.HoldKey && now.Hold == config.HoldNever:
			note("is false: retention and compaction delete records even if the group has not finished them")
		}
	}
	return notes
}

// typeWith returns the type of the groups on which a key acts.
func typeWith(key string) string {
	if kind, _, _ := strings.Cut(key, "."); kind == "consumer" || kind == "streams" {
		return kind
	}
	return shareType
}

// typeOf returns "" for an unknown group.
func typeOf(ctx context.Context, client kmsg.Requestor, group string) string {
	resp, _ := kmsg.NewPtrListGroupsRequest().RequestWith(ctx, client) // has the groups of the nodes that respond
	if resp == nil {
		return ""
	}
	for _, g := range resp.Groups {
		if g.Group == group {
			return strings.ToLower(g.GroupType)
		}
	}
	return ""
}

// startedTopics returns the topics from which a share group has fetched, and those of their
// partitions from which it has not. It returns nothing if it cannot find out.
func startedTopics(ctx context.Context, a admin.Client, group string) (topics, rest []string) {
	g, err := a.Progress(ctx, group)
	if err != nil {
		return nil, nil
	}
	for _, p := range g.Partitions() {
		if g.Offsets[p] >= 0 {
			topics = append(topics, p.Topic)
		}
	}
	topics = slices.Compact(topics)
	for _, p := range g.Partitions() {
		if g.Offsets[p] < 0 && slices.Contains(topics, p.Topic) {
			rest = append(rest, p.String())
		}
	}
	return topics, rest
}

func resetTarget(keys config.ShareGroups) string {
	switch {
	case keys.ResetEarliest:
		return "start"
	case keys.ResetByDuration:
		return "@TIME"
	}
	return "end"
}
