package kafkaapi

import (
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// An auto-created topic inherits the cleanup.policy of a deleted one (wantedTopic), on the guess
// that its producers are still running. But the name may have a new purpose, and a Metadata request
// does not say. The first batch does: if it lacks a key, it is from no producer of a compacted
// topic. The topic then gets the default policy, and takes the batch. That blocks, so it runs in
// the request's reply.

// heirMark ends the ID of a topic that was created with an inherited policy, because a policy that
// someone has chosen must stay. Unlike a setting, the ID is not shown as a choice, and not copied
// to other topics. 74 of its bits remain random.
const heirMark = "\x9c\x1b\x57\xe2\x40\xa9"

func markHeir(id *kafka.TopicID) { copy(id[len(id)-len(heirMark):], heirMark) }

func isHeir(id kafka.TopicID) bool { return string(id[len(id)-len(heirMark):]) == heirMark }

// lacksKey reports whether a batch was refused only because the topic is compacted.
func lacksKey(answer *kmsg.ProduceResponseTopicPartition) bool {
	hasOtherCause := func(r kmsg.ProduceResponseTopicPartitionErrorRecord) bool {
		return !strings.HasSuffix(*r.ErrorMessage, "without a key")
	}
	return len(answer.ErrorRecords) > 0 && !slices.ContainsFunc(answer.ErrorRecords, hasOtherCause)
}

// appendKeyless gives the batches that an heir has refused for their keys a second chance.
func (p *produce) appendKeyless(ctx context.Context) {
	for i := range p.resp.Topics {
		var refused []partitionIndex
		for j := range p.resp.Topics[i].Partitions {
			if lacksKey(&p.resp.Topics[i].Partitions[j]) {
				refused = append(refused, partitionIndex{i, j})
			}
		}
		if len(refused) == 0 {
			continue
		}
		if topic, err := p.topic(p.h.Store.Image(), &p.req.Topics[i]); err == nil && isHeir(topic.ID) {
			p.appendToHeir(ctx, topic, refused)
		}
	}
	p.keyless = false
	p.countFailures()
}

func (p *produce) appendToHeir(ctx context.Context, topic *metadata.Topic, refused []partitionIndex) {
	dropped, undecided := p.dropInheritedPolicy(ctx, topic.ID)
	if err := p.h.barrier(ctx); err != nil { // also another node may have dropped the policy
		undecided = err
	}
	defer p.turn.Release()
	for _, l := range refused {
		_, in, answer := p.at(l)
		answer.ErrorCode, answer.ErrorMessage, answer.ErrorRecords = 0, nil, nil
		err := p.append(topic, in, answer, nil)
		switch {
		case err == nil:
		case err == errUnsure:
			p.unsure = append(p.unsure, l)
		case err == errBegins: // a transaction marker was written meanwhile
			p.fail(answer, p.beginError(kafka.ErrTransactionAbortable.With("the transaction was aborted")))
		case lacksKey(answer) && dropped && p.checks:
			answer.ErrorRecords = nil
		case lacksKey(answer) && undecided != nil:
			answer.ErrorRecords = nil
			p.fail(answer, kafka.ErrNotEnoughReplicas.With( // the only error on which all clients retry
				"cannot decide whether the topic keeps the cleanup.policy of the deleted one: %v", undecided))
		default:
			p.fail(answer, err)
		}
	}
}

// dropInheritedPolicy gives an heir the default policy, unless it has had records, or someone has
// configured it. For a dry run it changes nothing.
func (p *produce) dropInheritedPolicy(ctx context.Context, id kafka.TopicID) (dropped bool, _ error) {
	const key = "cleanup.policy"
	h, img := p.h, p.h.Store.Image()
	topic := img.TopicByID(id)
	if topic == nil || len(topic.Config) != 1 || topic.Config[key] == "" || h.isDeclared(topic.Name) {
		return false, nil
	}
	ctx, cancel := h.within(ctx, autoCreateMillis)
	defer cancel()
	if unused, err := h.isUnused(ctx, topic); !unused {
		return false, err
	}
	err := h.Store.SetConfig(ctx, metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.TopicResource, Name: topic.Name},
		Values:   map[string]*string{key: nil},
		Base:     img.Offset(),
		Reason:   reason(p.r, "a first record without a key"),
	}, p.checks)
	if err == nil && !p.checks {
		h.Logger.Warn("auto-created topic loses the cleanup.policy of the deleted one: its first record has no key",
			"topic", topic.Name, "client", p.r.ClientID)
	}
	return err == nil, err
}

// isUnused reports whether all leaders of a topic say that it has never had a record.
func (h *Handlers) isUnused(ctx context.Context, topic *metadata.Topic) (bool, error) {
	ids := make([]kafka.TopicPartition, topic.Partitions.Len())
	for i := range ids {
		ids[i] = topic.TopicPartition(int32(i))
	}
	found := h.Bounds(ctx, ids)
	for _, b := range found {
		if b.End > 0 {
			return false, nil
		}
	}
	if len(found) < len(ids) {
		return false, kafka.ErrLeaderNotAvailable.With("the leader of a partition does not answer")
	}
	return true, nil
}
