package kafkaapi

import (
	"cmp"
	"context"
	"errors"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// asDeclared gives a topic that is being auto-created the settings that apply.file declares for it.
// Those that the cluster refuses take their defaults. A mistake in the file thus keeps no client
// waiting, and leaves no compacted topic to the default retention. An error means that the
// topic cannot be created now, whatever its settings.
func (h *Handlers) asDeclared(ctx context.Context, r *Request, plain metadata.CreateTopic) (metadata.CreateTopic, error) {
	if h.DeclaredTopic == nil || plain.Internal {
		return plain, nil
	}
	want, declared := h.DeclaredTopic(plain.Name)
	if !declared {
		return plain, nil
	}
	check := func(t kmsg.CreateTopicsRequestTopic) (metadata.CreateTopic, error) {
		cmd, err := h.checkCreation(ctx, r, &t)
		cmd.Reason = plain.Reason
		return cmd, err
	}
	cmd, refusal := check(want)
	if !refusesSetting(refusal) {
		return cmd, refusal
	}
	accepted := kmsg.CreateTopicsRequestTopic{Topic: want.Topic, NumPartitions: -1, ReplicationFactor: -1}
	cmd, err := check(accepted)
	if err != nil { // the refusal is not about the file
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
	h.Logger.Warn("auto-creating a topic without some of its settings in apply.file", "topic", want.Topic, "error", refusal)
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
