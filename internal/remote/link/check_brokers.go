package link

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"

	"chronik/internal/base/rangeread"
)

// comparedKeys are the broker settings whose differences clients would notice.
var comparedKeys = []string{
	"auto.create.topics.enable", "delete.topic.enable", "num.partitions", "log.cleanup.policy", "log.message.timestamp.type", "message.max.bytes",
	"group.min.session.timeout.ms", "group.max.session.timeout.ms", "group.max.size", "offset.metadata.max.bytes", "offsets.retention.minutes",
	"transaction.max.timeout.ms", "transactional.id.expiration.ms",
}

// checkBrokers compares the features and the settings of the two clusters.
func (c *inspection) checkBrokers(ctx context.Context) (found findings) {
	if v, err := c.source.versions(ctx); err == nil {
		// For other products than Kafka, the guess is the newest release whose requests are all
		// supported.
		if guess := v.VersionGuess(); strings.HasPrefix(guess, "v") || strings.HasPrefix(guess, "at least") {
			c.Version = guess
		}
		found = checkVersions(v)
	}
	theirs, err := c.source.brokerConfig(ctx, c.catalog.FirstBroker, comparedKeys)
	if err != nil {
		found.add(Notice, "brokers", "their settings are not compared: %v", err)
		return found
	}
	var differ []string
	for _, key := range comparedKeys {
		if there, ok := theirs[key]; ok {
			if here := c.o.Setting(key); here != there {
				differ = append(differ, fmt.Sprintf("%s is %s there and %s here", key, there, here))
			}
		}
	}
	if differ != nil {
		found.add(Notice, "brokers", "their settings are not copied: %s", strings.Join(differ, "; "))
	}
	return found
}

func checkVersions(v *kversion.Versions) (found findings) {
	if metadata, _ := v.LookupMaxKeyVersion(kmsg.Metadata.Int16()); metadata < 7 {
		found.add(Notice, "brokers", "the source names no leader epochs (Kafka 2.1), so that only the last batch shows a truncation")
	} else if metadata < 10 {
		found.add(Notice, "brokers", "the source has no topic IDs (Kafka 2.8), so that only its records show that a topic was recreated")
	}
	if fetch, _ := v.LookupMaxKeyVersion(kmsg.OffsetFetch.Int16()); fetch < 7 {
		found.add(Notice, partGroups, "the source does not say which offsets are in an open transaction (Kafka 2.5): stop such groups cleanly")
	}
	return found
}

// describeConfig returns the configuration of one resource: the given keys, or with nil all.
func (s *Source) describeConfig(ctx context.Context, kind kmsg.ConfigResourceType, name string, keys []string) ([]kmsg.DescribeConfigsResponseResourceConfig, error) {
	req := kmsg.NewPtrDescribeConfigsRequest()
	req.Resources = []kmsg.DescribeConfigsRequestResource{{ResourceType: kind, ResourceName: name, ConfigNames: keys}}
	resp, err := req.RequestWith(ctx, s.Client)
	if err != nil || len(resp.Resources) != 1 {
		return nil, cmp.Or(err, rangeread.ErrNoAnswer)
	}
	return resp.Resources[0].Configs, kerr.ErrorForCode(resp.Resources[0].ErrorCode)
}

// brokerConfig returns the values of keys on one broker.
func (s *Source) brokerConfig(ctx context.Context, broker int32, keys []string) (map[string]string, error) {
	entries, err := s.describeConfig(ctx, kmsg.ConfigResourceTypeBroker, fmt.Sprint(broker), keys)
	if err != nil {
		return nil, s.whyFailed(ctx, kmsg.DescribeConfigs, "DESCRIBE_CONFIGS", err)
	}
	values := map[string]string{}
	for _, e := range entries {
		if e.Value != nil {
			values[e.Name] = *e.Value
		}
	}
	return values, nil
}
