package kafkaapi

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/compat"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/undo"
)

// wantedTopic returns the settings of a topic that is being auto-created; ok is false for the
// defaults. Unless apply.file declares the topic, it is like the deleted one of that name that can
// still be restored. The clients of a topic that was deleted by mistake create it again within
// seconds, and rely on its compaction and on the partitions of their keys.
func (h *Handlers) wantedTopic(name string) (want kmsg.CreateTopicsRequestTopic, ok bool) {
	if h.DeclaredTopic != nil {
		if want, ok = h.DeclaredTopic(name); ok {
			return want, true
		}
	}
	img := h.Store.Image()
	kept := undo.Named(img, name)
	if len(kept) == 0 || kept[0].Topic.Name != name { // the name may look like the ID of another topic
		return want, false
	}
	old := kept[0].Topic
	want = kmsg.CreateTopicsRequestTopic{Topic: name, NumPartitions: int32(old.Partitions.Len()), ReplicationFactor: -1}
	if policy, set := old.Config[metadata.PolicyKey]; set && img.Has(compat.InheritedPolicies) {
		want.Configs = []kmsg.CreateTopicsRequestTopicConfig{{Name: metadata.PolicyKey, Value: &policy}}
	}
	return want, true
}

func (h *Handlers) isDeclared(name string) (declared bool) {
	if h.DeclaredTopic != nil {
		_, declared = h.DeclaredTopic(name)
	}
	return declared
}

// asWanted gives a topic that is being auto-created the settings of wantedTopic. Those that the
// cluster refuses take their defaults. A mistake in apply.file thus keeps no client waiting, and
// leaves no compacted topic to the default retention. An error means that the topic cannot be
// created now, whatever its settings.
func (h *Handlers) asWanted(ctx context.Context, r *Request, plain metadata.CreateTopic) (metadata.CreateTopic, error) {
	want, ok := h.wantedTopic(plain.Name)
	if !ok || plain.Internal {
		return plain, nil
	}
	check := func(t kmsg.CreateTopicsRequestTopic) (metadata.CreateTopic, error) {
		cmd, err := h.checkCreation(ctx, r, &t)
		cmd.Reason = plain.Reason
		cmd.InheritedPolicy = len(t.Configs) > 0 && !h.isDeclared(t.Topic)
		return cmd, err
	}
	cmd, refusal := check(want)
	if !refusesSetting(refusal) {
		return cmd, refusal
	}
	accepted := kmsg.CreateTopicsRequestTopic{Topic: want.Topic, NumPartitions: -1, ReplicationFactor: -1}
	cmd, err := check(accepted)
	if err != nil { // the refusal is not about the settings
		return cmd, err
	}
	// A setting may need a later one, so go through the refused ones until no more is accepted.
	for left, before := declaredSettings(want), -1; len(left) != before; {
		before = len(left)
		left = slices.DeleteFunc(left, func(set declaredSetting) bool {
			next := accepted
			set(&next)
			with, refused := check(next)
			if refused == nil {
				accepted, cmd = next, with
			} else if !refusesSetting(refused) {
				err = refused
			}
			return refused == nil
		})
		if err != nil {
			return cmd, err
		}
	}
	h.Logger.Warn("auto-creating a topic without some of its settings in apply.file, or of the deleted topic",
		"topic", want.Topic, "error", refusal)
	return cmd, nil
}

// checkCreation makes the checks of CreateTopics, and returns the command.
func (h *Handlers) checkCreation(ctx context.Context, r *Request, t *kmsg.CreateTopicsRequestTopic) (metadata.CreateTopic, error) {
	img, cfg := h.Store.Image(), h.Config.Load()
	cmd, err := h.createTopicCommand(img, cfg, r, t, nil)
	if err == nil {
		err = checkPartitionLimit(img, cfg, int64(partitionsOf(&cmd, cfg)))
	}
	if err == nil {
		err = metadata.CreateAll(ctx, h.Store, h.Clock, []metadata.CreateTopic{cmd}, true)[0].Err
	}
	return cmd, err
}

// refusesSetting reports whether a creation may succeed with other settings.
func refusesSetting(err error) bool {
	return slices.ContainsFunc([]error{
		kafka.ErrInvalidConfig, kafka.ErrInvalidPartitions, kafka.ErrInvalidReplicationFactor, kafka.ErrPolicyViolation,
	}, func(refusal error) bool { return errors.Is(err, refusal) })
}

// declaredSetting adds one setting to a topic.
type declaredSetting func(*kmsg.CreateTopicsRequestTopic)

// declaredSettings returns the settings of a topic. Of two that contradict each other the first one
// wins, so those that decide which records the topic keeps come first.
func declaredSettings(want kmsg.CreateTopicsRequestTopic) []declaredSetting {
	rank := func(c kmsg.CreateTopicsRequestTopicConfig) int {
		if c.Name == "cleanup.policy" || strings.HasPrefix(c.Name, "retention.") {
			return 0
		}
		return 1
	}
	configs := slices.Clone(want.Configs)
	slices.SortStableFunc(configs, func(a, b kmsg.CreateTopicsRequestTopicConfig) int { return cmp.Compare(rank(a), rank(b)) })
	settings := []declaredSetting{
		func(t *kmsg.CreateTopicsRequestTopic) { t.NumPartitions = want.NumPartitions },
		func(t *kmsg.CreateTopicsRequestTopic) { t.ReplicationFactor = want.ReplicationFactor },
	}
	for _, c := range configs {
		settings = append(settings, func(t *kmsg.CreateTopicsRequestTopic) { t.Configs = append(slices.Clip(t.Configs), c) })
	}
	return settings
}
