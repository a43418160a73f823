package apply

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/cli/group"
	"chronik/internal/cli/state"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/retention"
)

type alteration = admin.ConfigChange

// compareConfig returns the change of a resource's configuration, whose change is nil if there is
// no difference, and the values after it.
func (p *plan) compareConfig(
	kind kmsg.ConfigResourceType, name string, find func(string) *config.Key, have map[string]string, want state.Resource,
) (it item[alteration], after map[string]string) {
	c := &change{Action: alter, Name: nameOf(kind, name), place: want.Place}
	it.part, after = alteration{ResourceType: kind, ResourceName: name}, map[string]string{}
	maps.Copy(after, have)
	for _, key := range keys(have, want.Config) {
		old, had := have[key]
		value, wanted := want.Config[key]
		op, k := admin.KeyChange{Name: key}, find(key)
		switch {
		case k == nil, key == metadata.SuperUsersKey, had && wanted && state.Same(k, old, value):
			continue // a key of a newer release stays, and planAccess has the super users
		case wanted:
			op.Value, after[key] = &value, value
		case p.prune:
			op.Op, c.Deletes = kmsg.IncrementalAlterConfigOpDelete, true
			delete(after, key)
		default:
			p.kept = append(p.kept, key+" of "+c.Name)
			continue
		}
		c.Details = append(c.Details, fmt.Sprintf("%s: %s -> %s", key, shown(old, had), shown(value, wanted)))
		c.loses(retention.BackupLosses(key, old, value)...)
		c.affectsRetention = c.affectsRetention || slices.Contains(retention.Keys, cmp.Or(k.Topic, key))
		it.change, it.part.Configs = c, append(it.part.Configs, op)
	}
	return it, after
}

// shown returns a value on one short line.
func shown(value string, set bool) string {
	switch line := strings.Join(strings.Fields(value), " "); {
	case !set:
		return "(not set)"
	case line == "":
		return `""`
	case len(line) > 200:
		return strings.ToValidUTF8(line[:200], "") + "…"
	default:
		return line
	}
}

func (p *plan) planGroups(ctx context.Context) error {
	if p.want.Groups == nil {
		return nil
	}
	have, err := p.groups(ctx)
	if err != nil {
		return err
	}
	var items []item[alteration]
	for _, name := range keys(have, p.want.Groups) {
		it, after := p.compareConfig(admin.Group, name, config.GroupKey, have[name].own, p.want.Groups[name])
		if it.change != nil && p.admitDeadLetterTopic(p.want.Groups[name].Place, it.part) {
			it.Details = append(it.Details, group.ConfigNotes(ctx, p.Client, it.part, have[name].own, after)...)
			if loss := group.HoldLoss(ctx, p.Client, name, have[name].own, after); loss != "" {
				it.loses(loss)
			}
			items = append(items, it)
		}
	}
	addStep(p, items, p.alterGroups)
	return nil
}

// admitDeadLetterTopic refuses a new dead-letter topic that the plan leaves without its key. The
// cluster can check only the topic as it is now.
func (p *plan) admitDeadLetterTopic(at state.Place, group alteration) bool {
	for _, op := range group.Configs {
		if op.Name == config.DeadLetterTopicKey && op.Value != nil && p.noDeadLetters[*op.Value] {
			p.cannot(at, "topic %s would not take dead letters; list it with %s: true", *op.Value, config.DeadLetterEnableKey)
			return false
		}
	}
	return true
}

func takesLetters(topic map[string]string) bool {
	return state.Same(config.TopicKey(config.DeadLetterEnableKey), topic[config.DeadLetterEnableKey], "true")
}

// alterGroups leaves a dead-letter topic out of a check if the earlier steps, which have not run
// yet, may make it valid.
func (p *plan) alterGroups(a admin.Client, ctx context.Context, parts ...alteration) ([]error, error) {
	later := func(op admin.KeyChange) bool {
		if !a.DryRun || op.Name != config.DeadLetterTopicKey || op.Value == nil {
			return false
		}
		return p.clusterChange != nil || p.want.Topics[*op.Value].Config[config.DeadLetterEnableKey] != ""
	}
	for i := range parts {
		parts[i].Configs = slices.DeleteFunc(slices.Clone(parts[i].Configs), later)
	}
	return a.AlterConfigs(ctx, parts...)
}
