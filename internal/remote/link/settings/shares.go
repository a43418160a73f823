package settings

import (
	"cmp"
	"context"
	"fmt"
	"maps"
	"math"
	"slices"
	"sync"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// For a share group, the link copies only the start offsets. Kafka's API does not show which later
// records are finished, so those are delivered again.

// shareCopy returns the start offsets of a share group, in the form that its coordinator takes.
func (s coordinatorSide) shareCopy(call *offsetsCall, g target.GroupOffsets, current func(kafka.TopicID) bool) *group.ShareCopy {
	r := &group.ShareCopy{Group: string(g.ID), Linked: true, Current: current}
	for _, o := range g.Offsets {
		r.States = append(r.States, group.CopiedShare{
			Partition: kafka.TopicPartition{Topic: call.Topics[o.Topic].ID, Partition: o.Index},
			State:     share.State{End: max(o.Offset, 0)}, Written: wall.Now(s.Clock).UnixMilli(), Initial: o.Initial,
		})
	}
	return r
}

// copyShareKeys copies the settings of the share groups that read linked topics, and adds omitted
// ones to left, and notices to noted. It returns the groups whose settings were copied.
func (c *Copier) copyShareKeys(
	ctx context.Context, groups []*source.Group, left, noted finding.Tally,
) (copied []*source.Group) {
	ctx, cancel := context.WithTimeout(ctx, 4*source.RequestMax)
	defer cancel()
	theirs := sync.OnceValues(func() ([]acl.Rule, error) { return c.Source.ACLs(ctx) })
	check := copyCheck{Copier: c, theirs: theirs, left: left, noted: noted}
	for _, g := range groups {
		if !g.IsShare() || !g.Reads() || source.ScopeOf(c.Link).Skips(source.PartConfig) {
			continue
		}
		want, err := c.Source.GroupKeys(ctx, g.ID)
		if err == nil {
			c.dropInvalidKeys(g.ID, want, left)
			check.dropLeakingCopies(g, want)
			err = c.changeGroupKeys(ctx, g, want)
		}
		if err != nil {
			left.Add(fmt.Sprintf("keys of share groups are not copied: %v", err), g.ID)
		} else {
			copied = append(copied, g)
		}
	}
	return copied
}

// startAtEnds handles share groups that start at the latest offset. In partitions whose copying has
// stopped for a cutover, and where they have no start offset, it sets one at the log end. Kafka
// stores no start for an idle partition, and the first fetch here would otherwise skip the records
// written since the cutover.
func (c *Copier) startAtEnds(img *metadata.Image, groups []*source.Group) {
	for _, g := range groups {
		own := c.Store.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: g.ID}) // read the current image, which may be newer than img
		if keys := c.Config.Load().ResolveShareGroup(own); keys.ResetEarliest || keys.ResetByDuration {
			continue
		}
		for _, o := range g.Unstarted {
			if img.LinkedTopic(img.Topic(o.Topic).ID).State == metadata.LinkSealed {
				o.Offset, o.Initial = math.MaxInt64, true // clamp lowers the offset to the log's end
				g.Offsets = append(g.Offsets, o)
			}
		}
		slices.SortFunc(g.Offsets, source.CompareOffsets)
	}
}

// dropInvalidKeys removes the keys of a group that this cluster refuses.
func (c *Copier) dropInvalidKeys(id string, values map[string]string, left finding.Tally) {
	cfg := c.Config.Load()
	if cfg.CheckGroup(nil, values) == nil {
		return
	}
	maps.DeleteFunc(values, func(key, value string) bool {
		err := cfg.CheckGroup(nil, map[string]string{key: value})
		if err != nil {
			left.Add(fmt.Sprintf("%s is not copied: %v", key, err), id)
		}
		return err != nil
	})
}

// changeGroupKeys is like changeConfig, for a group. The settings last applied are noted in each of
// the group's topics, because topics can be cut over one by one.
func (c *Copier) changeGroupKeys(ctx context.Context, g *source.Group, want map[string]string) error {
	img, name, note := c.Store.Image(), "group "+g.ID, noteOf(want)
	change := metadata.ChangeLink{Link: c.Link.Name, Reason: "as in the source of link " + c.Link.Name}
	var last string
	read := slices.SortedFunc(slices.Values(slices.Concat(g.Offsets, g.Unstarted)), source.CompareOffsets)
	for _, o := range slices.CompactFunc(read, func(a, b source.Offset) bool { return a.Topic == b.Topic }) {
		topic := img.Topic(o.Topic)
		if topic == nil {
			continue
		}
		if t := img.LinkedTopic(topic.ID); t != nil && t.State.Fed() {
			if last = cmp.Or(last, t.Notes[name]); cmp.Or(t.Notes[name], "{}") != note {
				change.Topics = append(change.Topics,
					metadata.ChangeLinkedTopic{ID: t.ID, From: t.State, To: t.State, Notes: map[string]*string{name: &note}})
			}
		}
	}
	if change.Topics == nil {
		return nil
	}
	resource := metadata.Resource{Type: metadata.GroupResource, Name: g.ID}
	values, next := changedKeys(img.Config(resource), last, want)
	if err := c.Config.Load().CheckGroup(img.Config(resource), next); err != nil {
		return err
	}
	set := metadata.SetConfig{Resource: resource, Values: values, Base: img.Offset(), Reason: change.Reason}
	if err := c.Store.SetConfig(ctx, set, false); err != nil {
		return err
	}
	return c.Change(ctx, change, false)
}
