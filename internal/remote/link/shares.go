package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
)

// For a share group, the link copies only the start offsets. Kafka's API does not show which later
// records are finished, so those are delivered again.

func (g *sourceGroup) isShare() bool { return g.kind == group.ShareType }

// shareStarts returns the starts of a share group in the topics, and its partitions without one.
// topics and starts are sorted.
func (s *Source) shareStarts(ctx context.Context, id string, topics []string) (starts, unstarted []committed, err error) {
	req := kmsg.NewPtrDescribeShareGroupOffsetsRequest()
	req.Groups = []kmsg.DescribeShareGroupOffsetsRequestGroup{{GroupID: id}}
	resp, err := req.RequestWith(ctx, s.Client)
	if err == nil && len(resp.Groups) != 1 {
		err = rangeread.ErrNoAnswer
	} else if err == nil {
		err = kerr.ErrorForCode(resp.Groups[0].ErrorCode)
	}
	if errors.Is(err, kerr.GroupIDNotFound) {
		return nil, nil, nil
	} else if err != nil {
		return nil, nil, s.whyFailed(ctx, kmsg.DescribeShareGroupOffsets, "DESCRIBE", err)
	}
	for _, t := range resp.Groups[0].Topics {
		for _, p := range t.Partitions {
			switch {
			case !has(topics, t.Topic):
			case p.ErrorCode != 0:
				err = kerr.ErrorForCode(p.ErrorCode)
			case p.StartOffset >= 0:
				starts = append(starts, committed{Topic: t.Topic, Index: p.Partition, Offset: kafka.Offset(p.StartOffset)})
			default:
				unstarted = append(unstarted, committed{Topic: t.Topic, Index: p.Partition})
			}
		}
	}
	slices.SortFunc(starts, compareOffsets)
	return starts, unstarted, err
}

// setShareStarts resets a share group at the source.
func (s *Source) setShareStarts(ctx context.Context, id string, starts kadm.Offsets) error {
	req := kmsg.NewPtrAlterShareGroupOffsetsRequest()
	req.GroupID = id
	for topic, partitions := range starts {
		t := kmsg.AlterShareGroupOffsetsRequestTopic{Topic: topic}
		for index, o := range partitions {
			t.Partitions = append(t.Partitions, kmsg.AlterShareGroupOffsetsRequestTopicPartition{Partition: index, StartOffset: o.At})
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil {
		return err
	}
	code := resp.ErrorCode
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			code = cmp.Or(code, p.ErrorCode)
		}
	}
	return kerr.ErrorForCode(code)
}

// withoutShares removes the share groups if the cluster's level has none, and names them.
func withoutShares(img *metadata.Image, groups []*sourceGroup, left tally) []*sourceGroup {
	err := group.CheckShares(img)
	return slices.DeleteFunc(groups, func(g *sourceGroup) bool {
		if err != nil && g.isShare() && g.reads() {
			left.add("offsets are not copied: "+*kafka.Message(err), g.id)
		}
		return err != nil && g.isShare()
	})
}

// shareCopy returns the starts of a share group for its coordinator.
func (s *Service) shareCopy(call *offsetsCall, g groupOffsets, current func(kafka.TopicID) bool) *group.ShareCopy {
	r := &group.ShareCopy{Group: string(g.ID), Linked: true, Current: current}
	for _, o := range g.Offsets {
		r.States = append(r.States, group.CopiedShare{
			Partition: kafka.TopicPartition{Topic: call.Topics[o.Topic].ID, Partition: o.Index},
			State:     share.State{End: max(o.Offset, 0)}, Written: s.o.Clock.Now().UnixMilli(), Initial: o.Initial,
		})
	}
	return r
}

// groupKeys returns the settings that are set explicitly on a group.
func (s *Source) groupKeys(ctx context.Context, id string) (map[string]string, error) {
	entries, err := s.describeConfig(ctx, kmsg.ConfigResourceTypeGroupConfig, id, nil)
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return nil, errors.New("the login lacks DESCRIBE_CONFIGS on them at the source")
	}
	values := map[string]string{}
	for _, e := range entries {
		if e.Value != nil && e.Source == kmsg.ConfigSourceGroupConfig {
			values[e.Name] = *e.Value
		}
	}
	return values, err
}

// copyShareKeys copies the settings of the share groups that read linked topics, and adds omitted
// ones to left. It returns the groups whose settings were copied.
func (c *copier) copyShareKeys(ctx context.Context, groups []*sourceGroup, left tally) (copied []*sourceGroup) {
	ctx, cancel := context.WithTimeout(ctx, 4*requestMax)
	defer cancel()
	for _, g := range groups {
		if !g.isShare() || !g.reads() || ScopeOf(c.link).skips(partConfig) {
			continue
		}
		want, err := c.source.groupKeys(ctx, g.id)
		if err == nil {
			c.dropInvalidKeys(g.id, want, left)
			err = c.changeGroupKeys(ctx, g, want)
		}
		if err != nil {
			left.add(fmt.Sprintf("keys of share groups are not copied: %v", err), g.id)
		} else {
			copied = append(copied, g)
		}
	}
	return copied
}

// startAtEnds handles share groups that start at the latest offset. In sealed partitions where they
// have no start, it sets one at the log end. Kafka stores no start for an idle partition, and the
// first fetch here would otherwise skip the records written since the cutover.
func (c *copier) startAtEnds(img *metadata.Image, groups []*sourceGroup) {
	for _, g := range groups {
		own := c.o.Store.Image().Config(metadata.Resource{Type: metadata.GroupResource, Name: g.id}) // newer than img
		if keys := c.o.Config.Load().ResolveShareGroup(own); keys.ResetEarliest || keys.ResetByDuration {
			continue
		}
		for _, o := range g.unstarted {
			if img.LinkedTopic(img.Topic(o.Topic).ID).State == metadata.LinkSealed {
				o.Offset, o.Initial = math.MaxInt64, true // clamp lowers it
				g.offsets = append(g.offsets, o)
			}
		}
		slices.SortFunc(g.offsets, compareOffsets)
	}
}

// dropInvalidKeys removes the keys of a group that this cluster refuses.
func (s *Service) dropInvalidKeys(id string, values map[string]string, left tally) {
	c := s.o.Config.Load()
	if c.CheckGroup(nil, values) == nil {
		return
	}
	maps.DeleteFunc(values, func(key, value string) bool {
		err := c.CheckGroup(nil, map[string]string{key: value})
		if err != nil {
			left.add(fmt.Sprintf("%s is not copied: %v", key, err), id)
		}
		return err != nil
	})
}

// changeGroupKeys is like changeConfig, for a group. The settings last applied are noted in each of
// the group's topics, because topics can be cut over one by one.
func (c *copier) changeGroupKeys(ctx context.Context, g *sourceGroup, want map[string]string) error {
	img, name, note := c.o.Store.Image(), "group "+g.id, noteOf(want)
	change := metadata.ChangeLink{Link: c.link.Name, Reason: "as in the source of link " + c.link.Name}
	var last string
	read := slices.SortedFunc(slices.Values(slices.Concat(g.offsets, g.unstarted)), compareOffsets)
	for _, o := range slices.CompactFunc(read, func(a, b committed) bool { return a.Topic == b.Topic }) {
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
	resource := metadata.Resource{Type: metadata.GroupResource, Name: g.id}
	values, next := changedKeys(img.Config(resource), last, want)
	if err := c.o.Config.Load().CheckGroup(img.Config(resource), next); err != nil {
		return err
	}
	set := metadata.SetConfig{Resource: resource, Values: values, Base: img.Offset(), Reason: change.Reason}
	if err := c.o.Store.SetConfig(ctx, set, false); err != nil {
		return err
	}
	return c.Change(ctx, change, false)
}
