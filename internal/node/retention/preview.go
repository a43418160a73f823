package retention

import (
	"context"
	"errors"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/api"
)

// Preview returns the records that would be deleted by setting a topic's keys to values; a nil
// value removes its key. The result is nil if the change deletes nothing.
func Preview(ctx context.Context, ask Ask, topic string, values map[string]*string, now time.Time) *api.Loss {
	if !slices.ContainsFunc(slices.Collect(maps.Keys(values)), func(key string) bool {
		return slices.Contains(Keys, key) || key == metadata.TopicBackupKey
	}) {
		return nil
	}
	own, synonyms, err := describe(ctx, ask, topic)
	if errors.Is(err, kafka.ErrUnknownTopicOrPartition) { // the change will be refused
		return nil
	} else if err != nil {
		return &api.Loss{Unknown: err.Error()}
	}
	after := maps.Clone(own)
	var inBucket []string
	for key, value := range values {
		if delete(after, key); value != nil {
			after[key] = *value
		}
		if after[key] != own[key] {
			inBucket = append(inBucket, BackupLosses(key, own[key], after[key])...)
		}
	}
	c := Change{Of(synonyms, own, nil), Of(synonyms, after, nil)}
	loss, reasons := api.Loss{}, c.Before.Losses(c.After)
	if len(reasons) > 0 {
		loss = Count(ctx, ask, map[string]Change{topic: c}, now)[topic]
	}
	if loss.Reasons, loss.Backup = append(reasons, inBucket...), len(inBucket) > 0; len(loss.Reasons) == 0 {
		return nil
	}
	return &loss
}

// describe returns the values that are set on a topic, and the synonyms of each key.
func describe(ctx context.Context, ask Ask, topic string) (own map[string]string, synonyms map[string][]config.Synonym, err error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.IncludeSynonyms = true
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: topic}}
	resp, err := ask(ctx, AnyNode, req)
	if err != nil {
		return nil, nil, err
	}
	all := resp.(*kmsg.DescribeConfigsResponse).Resources
	if len(all) != 1 {
		return nil, nil, errors.New("the response lacks the topic")
	}
	own, synonyms = map[string]string{}, map[string][]config.Synonym{}
	for _, e := range all[0].Configs {
		if config.Source(e.Source) == config.FromTopic && e.Value != nil {
			own[e.Name] = *e.Value
		}
		for _, s := range e.ConfigSynonyms {
			if s.Value != nil {
				synonyms[e.Name] = append(synonyms[e.Name], config.Synonym{Name: s.Name, Value: *s.Value, Source: config.Source(s.Source)})
			}
		}
	}
	return own, synonyms, kafka.ByCode(all[0].ErrorCode)
}
