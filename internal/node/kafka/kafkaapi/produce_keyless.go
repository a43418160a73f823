package kafkaapi

import (
	"context"
	"errors"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

// An auto-created topic inherits the cleanup.policy of a deleted one (wantedTopic), on the guess
// that its producers are still running. But the name may have a new purpose, and a Metadata request
// does not say. The first batch does: if it lacks a key, it is from no producer of a compacted
// topic. The topic then gets the default policy, and takes the batch. That blocks, so it runs in
// the request's reply.

// InheritedPolicyKey is a read-only topic key with metadata.Topic.InheritedPolicy. DescribeConfigs
// returns the key only on explicit request.
const InheritedPolicyKey = "chronik.policy.inherited"

type answerSet map[*kmsg.ProduceResponseTopicPartition]bool

// noteKeyless remembers a batch that was refused for its keys, if the topic may stop being
// compacted, or has stopped and its partition does not know yet.
func (p *produce) noteKeyless(topic *metadata.Topic, answer *kmsg.ProduceResponseTopicPartition, err error) {
	if invalid, ok := errors.AsType[*record.ValidationError](err); !ok || !invalid.Keyless {
		return
	}
	resolved, _ := p.h.Config.Load().ResolveTopic(topic.Config) // unknown keys were logged elsewhere
	if topic.InheritedPolicy || !resolved.CleanupPolicy.Compact {
		if p.keyless == nil {
			p.keyless = answerSet{}
		}
		p.keyless[answer] = true
	}
}

// appendKeyless gives the batches in p.keyless a second chance.
func (p *produce) appendKeyless(ctx context.Context) {
	for i := range p.resp.Topics {
		var refused []partitionIndex
		for j := range p.resp.Topics[i].Partitions {
			if p.keyless[&p.resp.Topics[i].Partitions[j]] {
				refused = append(refused, partitionIndex{i, j})
			}
		}
		if len(refused) == 0 {
			continue
		}
		if topic, err := p.topic(p.h.Store.Image(), &p.req.Topics[i]); err == nil {
			p.appendUncompacted(ctx, topic, refused)
		}
	}
	p.keyless = nil
	p.countFailures()
}

func (p *produce) appendUncompacted(ctx context.Context, topic *metadata.Topic, refused []partitionIndex) {
	dropped, undecided := p.dropInheritedPolicy(ctx, topic.ID)
	if err := p.h.barrier(ctx); err != nil { // also another node may have dropped the policy
		undecided = err
	}
	defer p.turn.Release()
	for _, l := range refused {
		_, in, answer := p.at(l)
		answer.ErrorCode, answer.ErrorMessage, answer.ErrorRecords = 0, nil, nil
		delete(p.keyless, answer)
		err := p.append(topic, in, answer, nil)
		switch {
		case err == nil:
		case err == errUnsure:
			p.unsure = append(p.unsure, l)
		case err == errBegins: // a transaction marker was written meanwhile
			p.fail(answer, p.beginError(kafka.ErrTransactionAbortable.With("the transaction was aborted")))
		case p.keyless[answer] && dropped && p.checks:
			answer.ErrorRecords = nil
		case p.keyless[answer] && undecided != nil:
			answer.ErrorRecords = nil
			p.fail(answer, kafka.ErrNotEnoughReplicas.With( // the only error on which all clients retry
				"cannot decide whether the topic keeps the cleanup.policy of the deleted one: %v", undecided))
		default:
			p.fail(answer, err)
		}
	}
}

// dropInheritedPolicy gives a topic the default in place of an inherited policy, unless it has had
// records. For a dry run it changes nothing.
func (p *produce) dropInheritedPolicy(ctx context.Context, id kafka.TopicID) (dropped bool, _ error) {
	h, img := p.h, p.h.Store.Image()
	topic := img.TopicByID(id)
	if topic == nil || !topic.InheritedPolicy || h.isDeclared(topic.Name) {
		return false, nil
	}
	ctx, cancel := h.within(ctx, autoCreateMillis)
	defer cancel()
	if unused, err := h.isUnused(ctx, topic); !unused {
		return false, err
	}
	err := h.Store.SetConfig(ctx, metadata.SetConfig{
		Resource: metadata.Resource{Type: metadata.TopicResource, Name: topic.Name},
		Values:   map[string]*string{metadata.PolicyKey: nil},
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
