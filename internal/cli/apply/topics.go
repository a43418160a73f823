package apply

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/state"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/node/retention"
)

// planTopics plans the topics, and the cluster's configuration, which has their defaults. It
// returns a function that adds the deletions of topics to the plan.
func (p *plan) planTopics(ctx context.Context) (planDeletions func(), err error) {
	if p.want.Topics == nil && p.want.Cluster == nil {
		return func() {}, nil
	}
	have, brokers, err := p.topics(ctx)
	if err != nil {
		return nil, err
	}
	if err := p.planConfigs(ctx, have); err != nil {
		return nil, err
	}
	var created []item[admin.NewTopic]
	var grown []item[admin.Growth]
	var deleted []item[kafka.TopicID]
	letters := sync.OnceValue(func() map[string]string { return connect.LetterNotes(ctx, p.Client) })
	for _, name := range keys(have, p.want.Topics) {
		old, exists := have[name]
		want, wanted := p.want.Topics[name]
		c := &change{Action: alter, Name: "topic " + name, place: want.Place}
		switch {
		case !exists:
			p.noDeadLetters[name] = !takesLetters(want.Config)
			created = append(created, creation(c, name, want, len(brokers)))
		case p.deletes(name):
			c.Action, p.noDeadLetters[name] = remove, true
			c.loses("the topic is deleted with all its records")
			c.shortens(name, nil, nil)
			if note := letters()[name]; note != "" {
				c.Details = append(c.Details, note)
			}
			deleted = append(deleted, item[kafka.TopicID]{c, old.id})
		case !wanted && p.want.Topics != nil:
			p.unlisted = append(p.unlisted, c.Name)
		case want.Partitions > old.partitions:
			c.Details = []string{fmt.Sprintf("partitions: %d -> %d; keys then map to other partitions", old.partitions, want.Partitions)}
			part := admin.Growth{Topic: name, Count: int32(want.Partitions)}
			grown = append(grown, item[admin.Growth]{c, part})
		case want.Partitions != 0 && want.Partitions < old.partitions:
			p.cannot(want.Place, "the topic has %d partitions, and cannot go down to %d; write partitions: %d",
				old.partitions, want.Partitions, old.partitions)
		}
	}
	addStep(p, created, p.createTopics)
	addStep(p, grown, admin.Client.AddPartitions)
	p.planReplicas(have, len(brokers))
	return func() { addStep(p, deleted, deleteTopics) }, nil
}

// deletes reports whether the plan deletes a topic that the cluster has.
func (p *plan) deletes(name string) bool {
	_, wanted := p.want.Topics[name]
	return p.prune && p.want.Topics != nil && !wanted
}

// planConfigs plans the configurations of the cluster and of the topics that exist. Retention can
// run between two requests, so each topic changes before or after the cluster, whichever deletes
// nothing in between.
func (p *plan) planConfigs(ctx context.Context, topics map[string]topic) error {
	var ofCluster item[alteration]
	var defaults map[string]string // the topic defaults after the change; nil if no relevant default changes
	if p.want.Cluster != nil {
		have, _, err := p.clusterConfig(ctx)
		if err != nil {
			return err
		}
		ofCluster, defaults = p.compareConfig(admin.Broker, "", config.BrokerKey, have, withKeep(*p.want.Cluster, have))
		values := map[string]*string{}
		for _, op := range ofCluster.part.Configs {
			values[op.Name] = op.Value
		}
		early, err := retention.EarlyLosses(ctx, p.Client, admin.Routed, values)
		if p.notes = append(p.notes, early...); err != nil {
			p.notes = append(p.notes, "cannot tell whether the nodes then delete records to free their disks: "+
				err.Error())
		}
		if p.clusterChange = ofCluster.change; ofCluster.change == nil || !ofCluster.affectsRetention {
			defaults = nil
		}
	}
	names := slices.DeleteFunc(slices.Sorted(maps.Keys(topics)), func(name string) bool {
		_, wanted := p.want.Topics[name]
		return !wanted && defaults == nil
	})
	have, err := p.configs(ctx, admin.Topic, config.FromTopic, names)
	if err != nil {
		return err
	}
	var first, last []item[alteration]
	losers := map[string][]string{} // topics, grouped by how the cluster-wide change affects them
	for _, name := range names {
		d := have[name]
		it, own := item[alteration]{}, d.own
		if want, wanted := p.want.Topics[name]; wanted {
			it, own = p.compareConfig(admin.Topic, name, config.TopicKey, d.own, want.Resource)
			p.noDeadLetters[name] = !takesLetters(own)
		}
		now, after := retention.Of(d.synonyms, d.own, nil), retention.Of(d.synonyms, own, defaults)
		losses := now.Losses(after)
		if (retention.Change{Before: now, After: after}).MayDelete() {
			cmp.Or(it.change, ofCluster.change).shortens(name, now, after)
		}
		switch early := now.Losses(retention.Of(d.synonyms, own, nil)); {
		case it.change == nil:
			for _, loss := range losses {
				losers[loss] = append(losers[loss], name)
			}
		case len(early) > 0 && len(now.Losses(retention.Of(d.synonyms, d.own, defaults))) == 0:
			it.loses(losses...)
			last = append(last, it)
		default:
			it.loses(lists.Set(append(losses, early...))...)
			first = append(first, it)
		}
	}
	addStep(p, first, admin.Client.AlterConfigs)
	if ofCluster.change != nil {
		for _, loss := range slices.Sorted(maps.Keys(losers)) {
			ofCluster.loses(loss + ", in " + human.List(losers[loss], 5))
		}
		addStep(p, []item[alteration]{ofCluster}, admin.Client.AlterConfigs)
	}
	addStep(p, last, admin.Client.AlterConfigs)
	return nil
}

func creation(c *change, name string, want state.Topic, brokers int) item[admin.NewTopic] {
	c.Action = create
	if want.Partitions != 0 {
		c.Details = append(c.Details, fmt.Sprint("partitions: ", want.Partitions))
	}
	if want.Replicas == 1 && brokers > 1 { // a file that was exported from a single node has replicas: 1
		c.Details = append(c.Details, "replicas: 1; each partition is offline while its node is, and is lost with the node's disk")
	} else if want.Replicas != 0 {
		c.Details = append(c.Details, fmt.Sprint("replicas: ", want.Replicas))
	}
	for _, key := range slices.Sorted(maps.Keys(want.Config)) {
		c.Details = append(c.Details, key+": "+shown(want.Config[key], true))
	}
	return item[admin.NewTopic]{c, newTopic(name, want)}
}

func newTopic(name string, want state.Topic) admin.NewTopic {
	t := admin.NewTopic{
		Topic: name, NumPartitions: int32(cmp.Or(want.Partitions, -1)), ReplicationFactor: int16(cmp.Or(want.Replicas, -1)),
	}
	for _, key := range slices.Sorted(maps.Keys(want.Config)) {
		t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: new(want.Config[key])})
	}
	return t
}

func (p *plan) planReplicas(have map[string]topic, brokers int) {
	var items []item[string]
	for _, name := range slices.Sorted(maps.Keys(p.want.Topics)) {
		want := p.want.Topics[name]
		old, exists := have[name]
		if !exists || want.Replicas == 0 || old.fewest == want.Replicas && old.most == want.Replicas {
			continue
		}
		if want.Replicas > old.fewest && want.Replicas > brokers {
			p.cannot(want.Place, "%d replicas need %d live nodes, and the cluster has %d", want.Replicas, want.Replicas, brokers)
			continue
		}
		c, from := &change{Action: alter, Name: "topic " + name, place: want.Place}, old.fewest
		if old.most > want.Replicas {
			from = old.most
			c.loses("copies of its records are deleted")
		}
		c.Details = []string{fmt.Sprintf("replicas: %d -> %d", from, want.Replicas)}
		items = append(items, item[string]{c, name})
	}
	addStep(p, items, func(a admin.Client, ctx context.Context, names ...string) ([]error, error) {
		errs := make([]error, len(names))
		for i, name := range names {
			errs[i] = p.resize(ctx, name, p.want.Topics[name].Replicas, a.DryRun)
		}
		return errs, nil
	})
}

func (p *plan) createTopics(a admin.Client, ctx context.Context, topics ...admin.NewTopic) ([]error, error) {
	created, errs, err := a.CreateTopics(ctx, topics...)
	for i := range created {
		if warning := admin.CreationWarning(&created[i]); warning != "" && a.DryRun { // notes are shown between the check and the run
			p.notes = append(p.notes, warning)
		}
	}
	return errs, err
}

// deleteTopics deletes topics by ID, so that it spares a topic that was recreated since the plan
// was made.
func deleteTopics(a admin.Client, ctx context.Context, ids ...kafka.TopicID) ([]error, error) {
	req, errs := kmsg.NewPtrDeleteTopicsRequest(), make([]error, len(ids))
	for i, id := range ids {
		req.Topics = append(req.Topics, kmsg.DeleteTopicsRequestTopic{TopicID: id})
		if !a.DryRun { // Apache Kafka has no such dry run, and returns no results
			errs[i] = errors.New("the broker's response has no result for this topic")
		}
	}
	if a.DryRun {
		req = kafkaapi.CheckDeletions(ids)
	}
	resp, err := req.RequestWith(ctx, a)
	if err != nil {
		return nil, err
	}
	for _, t := range resp.Topics {
		if i := slices.Index(ids, t.TopicID); i >= 0 {
			errs[i] = admin.Err(t.ErrorCode, t.ErrorMessage)
		}
	}
	return errs, nil
}

type alteration = admin.ConfigChange

// withKeep adds the default time for undo to a file that turns backups on without stating one, if
// the cluster has that default. The cluster stores it, but it is no difference from the file.
func withKeep(want state.Resource, have map[string]string) state.Resource {
	_, stated := want.Config[metadata.KeepKey]
	if !stated && have[metadata.KeepKey] == metadata.DefaultKeep && metadata.TurnsBackupOn(nil, want.Config) {
		want.Config = maps.Clone(want.Config)
		want.Config[metadata.KeepKey] = metadata.DefaultKeep
	}
	return want
}

// compareConfig returns the change of a resource's configuration, and the values after it. If
// nothing differs, the result's field change is nil.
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
			continue // keep keys of a newer release; planAccess handles the super users
		case wanted:
			op.Value, after[key] = &value, value
		case p.prune:
			op.Op, c.Deletes = kmsg.IncrementalAlterConfigOpDelete, true
			delete(after, key)
		default:
			p.unlisted = append(p.unlisted, key+" of "+c.Name)
			continue
		}
		c.Details = append(c.Details, fmt.Sprintf("%s: %s -> %s", key, shown(old, had), shown(value, wanted)))
		c.loses(retention.BackupLosses(key, old, value)...)
		p.notes = append(p.notes, retention.OffsetLosses(key, old, value)...)
		c.affectsRetention = c.affectsRetention || slices.Contains(retention.Keys, cmp.Or(k.Topic, key))
		it.change, it.part.Configs = c, append(it.part.Configs, op)
	}
	return it, after
}

// shown formats a value for display on one short line.
func shown(value string, set bool) string {
	switch line := strings.Join(strings.Fields(value), " "); {
	case !set:
		return "(not set)"
	case line == "":
		return `""`
	default:
		return human.Abridged(line, 200)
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
			it.Details = append(it.Details, p.Client.GroupConfigNotes(ctx, it.part, have[name].own, after)...)
			if loss := p.Client.HoldLoss(ctx, name, have[name].own, after); loss != "" {
				it.loses(loss)
			}
			items = append(items, it)
		}
	}
	addStep(p, items, p.alterGroups)
	return nil
}

// admitDeadLetterTopic refuses a new dead-letter topic that will not accept dead letters once the
// plan is applied. The cluster itself can check only the topic's current state.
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

// alterGroups changes the configurations of groups. In a dry run, it leaves out a dead-letter topic
// that earlier steps, which have not run yet, may make valid.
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
