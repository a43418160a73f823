package restore

import (
	"context"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Gate is a metadata.Store that can refuse changes to everything that a standby copies from
// backups.
type Gate struct {
	metadata.Store
	// Refuse returns an error if the named items must not change now.
	Refuse func(what string) error
}

func (g Gate) SetConfig(ctx context.Context, cmd metadata.SetConfig, validateOnly bool) error {
	what := "the configuration of " + cmd.Resource.Name
	if cmd.Resource.Name == "" {
		what = "keys of all brokers (" + strings.Join(slices.Sorted(maps.Keys(cmd.Values)), ", ") + ")"
	}
	if err := g.Refuse(what); err != nil {
		return err
	}
	return g.Store.SetConfig(ctx, cmd, validateOnly)
}

func (g Gate) CreateTopics(ctx context.Context, topics []metadata.CreateTopic, validateOnly bool) []metadata.CreateTopicResult {
	if err := g.Refuse("topics"); err != nil {
		results := make([]metadata.CreateTopicResult, len(topics))
		for i := range results {
			results[i].Err = err
		}
		return results
	}
	return g.Store.CreateTopics(ctx, topics, validateOnly)
}

func (g Gate) DeleteTopic(ctx context.Context, id kafka.TopicID) error {
	if err := g.Refuse("topics"); err != nil {
		return err
	}
	return g.Store.DeleteTopic(ctx, id)
}

func (g Gate) KeepTopic(ctx context.Context, cmd metadata.KeepTopic) error {
	if err := g.Refuse("topics"); err != nil {
		return err
	}
	return g.Store.KeepTopic(ctx, cmd)
}

func (g Gate) CreatePartitions(ctx context.Context, cmd metadata.CreatePartitions, validateOnly bool) error {
	if err := g.Refuse("topics"); err != nil {
		return err
	}
	return g.Store.CreatePartitions(ctx, cmd, validateOnly)
}

func (g Gate) ChangeACLs(ctx context.Context, cmd metadata.ChangeACLs) error {
	if err := g.Refuse("ACLs"); err != nil {
		return err
	}
	return g.Store.ChangeACLs(ctx, cmd)
}

func (g Gate) ChangeScramCredentials(ctx context.Context, cmd metadata.ChangeScramCredentials) ([]error, error) {
	if err := g.Refuse("users"); err != nil {
		return nil, err
	}
	return g.Store.ChangeScramCredentials(ctx, cmd)
}

func (g Gate) ChangeQuotas(ctx context.Context, cmd metadata.ChangeQuotas, validateOnly bool) ([]error, error) {
	if err := g.Refuse("quotas"); err != nil {
		return nil, err
	}
	return g.Store.ChangeQuotas(ctx, cmd, validateOnly)
}

func (g Gate) ChangeTokens(ctx context.Context, cmd metadata.ChangeTokens) error {
	if err := g.Refuse("delegation tokens"); err != nil {
		return err
	}
	return g.Store.ChangeTokens(ctx, cmd)
}

func (g Gate) ChangeErasures(ctx context.Context, cmd metadata.ChangeErasures, validateOnly bool) error {
	if cmd.Copy != nil {
		if err := g.Refuse("erasures"); err != nil {
			return err
		}
	}
	return g.Store.ChangeErasures(ctx, cmd, validateOnly)
}
