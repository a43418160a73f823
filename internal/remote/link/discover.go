package link

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"
	"golang.org/x/sync/errgroup"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// keptKeys decide which records a topic keeps and accepts. A new topic gets their effective values,
// because the defaults of the two clusters may differ.
var keptKeys = []string{
	"cleanup.policy", "retention.ms", "retention.bytes", "delete.retention.ms", "min.compaction.lag.ms", "max.compaction.lag.ms",
	"max.message.bytes", "message.timestamp.type", "compression.type",
}

// Plan is what a link has to create so that this cluster has all that the link selects.
type Plan struct {
	Follow []metadata.FollowTopic
	// Problems say which selected topics cannot be copied, and why.
	Problems []string
}

// discover creates what is missing. Nothing is remembered between two calls.
func (s *Service) discover(ctx context.Context, l *metadata.Link, source *Source) (problems []string, err error) {
	catalog, err := source.Catalog(ctx, nil)
	if err != nil {
		return nil, err
	}
	plan, err := s.Plan(ctx, l, source, catalog)
	if err != nil {
		return nil, err
	}
	errs := make([]error, len(plan.Follow))
	var group errgroup.Group
	group.SetLimit(choresMax) // commands that wait together share one entry
	for i := range plan.Follow {
		group.Go(func() error {
			errs[i] = s.Change(ctx, metadata.ChangeLink{Link: l.Name, Reason: "as in the source of link " + l.Name, Follow: &plan.Follow[i]}, false)
			return nil
		})
	}
	_ = group.Wait() // see errs
	for i, err := range errs {
		if err != nil {
			plan.Problems = append(plan.Problems, fmt.Sprintf("topic %s: %v", plan.Follow[i].Name, err))
		}
	}
	return plan.Problems, nil
}

// Plan compares the source's topics with those of this cluster. It changes nothing.
func (s *Service) Plan(ctx context.Context, l *metadata.Link, source *Source, catalog *Catalog) (*Plan, error) {
	img, plan := s.o.Store.Image(), &Plan{}
	var wanted []*SourceTopic
	var names []Name
	var created []string
	for _, name := range slices.Sorted(maps.Keys(catalog.Topics)) {
		there, here := catalog.Topics[name], img.Topic(name)
		want, problem := lacks(img, l, here, there)
		if problem != "" {
			plan.Problems = append(plan.Problems, "topic "+name+": "+problem)
		}
		if !want {
			continue
		}
		if wanted = append(wanted, there); here == nil {
			created = append(created, name)
		}
		for i := range there.Partitions {
			names = append(names, Name{name, int32(i)})
		}
	}
	configs, err := source.TopicConfigs(ctx, created)
	if err != nil {
		return nil, err
	}
	starts, startsErr := source.Offsets(ctx, Earliest, names)
	for _, there := range wanted {
		f := metadata.FollowTopic{Name: there.Name, ID: kafka.NewTopicID(), SourceID: there.ID}
		var err error
		if here := img.Topic(there.Name); here != nil {
			f.ID = here.ID
		} else {
			f.Config, err = s.topicConfig(l, there.Name, configs[there.Name])
		}
		for i := range there.Partitions {
			start, ok := starts[Name{there.Name, int32(i)}]
			if f.Starts = append(f.Starts, start); !ok && err == nil {
				err = fmt.Errorf("the source does not say where partition %d begins: %w", i, startsErr)
			}
		}
		if err != nil {
			plan.Problems = append(plan.Problems, fmt.Sprintf("topic %s: %v", there.Name, err))
		} else {
			plan.Follow = append(plan.Follow, f)
		}
	}
	return plan, nil
}

// lacks reports whether this cluster lacks a topic of the source, or partitions of it.
func lacks(img *metadata.Image, l *metadata.Link, here *metadata.Topic, there *SourceTopic) (lacks bool, problem string) {
	if here != nil {
		if t := img.LinkedTopic(here.ID); t != nil && t.Link == l.Name {
			return t.State.Fetches() && !recreated(t, there) && len(there.Partitions) > here.Partitions.Len(), ""
		}
	}
	switch {
	case there.Internal || !l.Selects(there.Name):
		return false, ""
	case here != nil:
		return false, "this cluster has another topic of that name; delete that, or leave the name out with --exclude"
	case there.Err != nil:
		return false, there.Err.Error()
	}
	return len(there.Partitions) > 0, ""
}

func recreated(t *metadata.LinkedTopic, there *SourceTopic) bool {
	return !t.SourceID.IsZero() && !there.ID.IsZero() && t.SourceID != there.ID
}

// SourceConfig is the configuration of a topic of the source.
type SourceConfig struct {
	Values map[string]string // the effective ones
	Set    []string          // the keys that are set on the topic itself
	Err    error
}

// TopicConfigs returns the configurations of topics; each has an entry.
func (s *Source) TopicConfigs(ctx context.Context, topics []string) (map[string]SourceConfig, error) {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	all := map[string]SourceConfig{}
	for names := range slices.Chunk(topics, 500) {
		req := kmsg.NewPtrDescribeConfigsRequest()
		for _, name := range names {
			all[name] = SourceConfig{Err: kerr.UnknownTopicOrPartition}
			req.Resources = append(req.Resources, kmsg.DescribeConfigsRequestResource{ResourceType: kmsg.ConfigResourceTypeTopic, ResourceName: name})
		}
		resp, err := req.RequestWith(ctx, s.Client)
		if err != nil {
			return nil, fmt.Errorf("read the configuration of the source's topics: %w", err)
		}
		for _, r := range resp.Resources {
			c := SourceConfig{Values: map[string]string{}, Err: kerr.ErrorForCode(r.ErrorCode)}
			for _, e := range r.Configs {
				if e.Value != nil {
					c.Values[e.Name] = *e.Value
				}
				if e.Source == kmsg.ConfigSourceDynamicTopicConfig {
					c.Set = append(c.Set, e.Name)
				}
			}
			all[r.ResourceName] = c
		}
	}
	return all, nil
}

// topicConfig returns the configuration of a new topic. This cluster's retention must not delete
// what the source keeps, so a topic is not created without it.
func (s *Service) topicConfig(l *metadata.Link, topic string, there SourceConfig) (map[string]string, error) {
	if there.Err != nil {
		return nil, fmt.Errorf("cannot read its configuration, which needs DESCRIBE_CONFIGS at the source: %w", there.Err)
	}
	values := map[string]string{"retention.ms": "-1", "retention.bytes": "-1", "cleanup.policy": "delete"} // for sources that do not say
	for _, key := range keptKeys {
		if value, ok := there.Values[key]; ok && (config.DecidesWhatIsKept(key) || config.TopicKey(key).Check(value) == nil) {
			values[key] = value
		}
	}
	maps.Copy(values, l.TopicConfig)
	if strings.Contains(values["cleanup.policy"], "compact") { // compacted topics cannot be tiered
		delete(values, metadata.RemoteStorageKey)
	}
	return values, s.o.CheckTopic(topic, values)
}
