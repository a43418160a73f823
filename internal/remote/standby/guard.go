package standby

import (
	"context"
	"maps"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/restore"
)

// Source is the replica.Source of partitions that mirror the followed cluster. Nodes without a
// bucket also need it, to refuse clients' writes to these partitions.
var Source replica.Source = followed{}

type followed struct{}

func (followed) Feeds(img *metadata.Image, topic *metadata.Topic) bool { return img.Mirrors(topic) }

// Refusal returns the error for clients that write to a mirrored topic. It is retriable during a
// restore, and between a promotion and the partition's next leader epoch.
func (followed) Refusal(img *metadata.Image, topic string) error {
	if img.Follows() == "" || img.Restores() {
		return kafka.ErrNotLeaderOrFollower
	}
	return kafka.ErrPolicyViolation.With("this cluster only follows another one: "+
		"change %s there, or promote this cluster with `chronik region promote`", topic)
}

// Guard wraps the metadata store for client requests. While this cluster follows another one, the
// guard refuses changes to anything that is copied from there. Replica assignments, nodes and the
// settings of single brokers are local, and can still be changed.
func Guard(s metadata.Store, static *config.Config) metadata.Store {
	g := &guard{keeps: keeps(s, static), awaitRestore: static.AwaitRestore}
	g.Gate = restore.Gate{Store: s, Refuse: g.refuse}
	return g
}

// keeps returns a function that reports whether a user is a super user of this cluster. A super
// user keeps its local password while this cluster follows another one.
func keeps(s metadata.Store, static *config.Config) func(user string) bool {
	return func(user string) bool {
		principal := "User:" + user
		return slices.Contains(static.Access.SuperUsers, principal) ||
			slices.Contains(s.Image().ACLs().SuperUsers(), principal)
	}
}

// ownKeys are the cluster-wide broker settings that a standby does not copy.
var ownKeys = map[string]bool{
	metadata.FollowsKey: true, metadata.PromoteKey: true, metadata.RestoresKey: true,
	metadata.DiscardsKey: true, metadata.ErasesKey: true, metadata.AcceptLossKey: true, metadata.SuperUsersKey: true,
}

// guard is a restore.Gate that lets changes to local settings, internal topics and super users
// through.
type guard struct {
	restore.Gate
	keeps        func(user string) bool
	awaitRestore bool
}

// refuse returns an error while this cluster follows another one.
func (g *guard) refuse(what string) error {
	if g.Image().Restores() {
		return kafka.ErrPolicyViolation.With("this cluster is being restored: change %s when `chronik restore` has finished", what)
	}
	if follows := g.Image().Follows(); follows != "" {
		return kafka.ErrPolicyViolation.With("this cluster follows cluster %s: "+
			"change %s there, or promote this cluster with `chronik region promote`", follows, what)
	}
	return nil
}

// refuseNewTopic also keeps a cluster empty while it awaits a restore.
func (g *guard) refuseNewTopic() error {
	if img := g.Image(); g.awaitRestore && img.Unrestored() && !img.Restores() {
		return kafka.ErrPolicyViolation.With("this cluster awaits a restore: run `chronik restore`, or restart the nodes without restore.await")
	}
	return g.refuse("topics")
}

func (g *guard) CreateTopics(ctx context.Context, topics []metadata.CreateTopic, validateOnly bool) []metadata.CreateTopicResult {
	results := make([]metadata.CreateTopicResult, len(topics))
	var allowed []metadata.CreateTopic
	var at []int
	for i, t := range topics {
		if !t.Internal {
			results[i].Err = g.refuseNewTopic()
		}
		if results[i].Err == nil {
			allowed, at = append(allowed, t), append(at, i)
		}
	}
	if len(allowed) > 0 {
		for n, r := range g.Store.CreateTopics(ctx, allowed, validateOnly) {
			results[at[n]] = r
		}
	}
	return results
}

func (g *guard) SetConfig(ctx context.Context, cmd metadata.SetConfig, validateOnly bool) error {
	own := cmd.Resource.Type == metadata.BrokerResource && (cmd.Resource.Name != "" ||
		!cmd.Replace && !slices.ContainsFunc(slices.Collect(maps.Keys(cmd.Values)), func(key string) bool { return !ownKeys[key] }))
	if !own {
		return g.Gate.SetConfig(ctx, cmd, validateOnly)
	}
	return g.Store.SetConfig(ctx, cmd, validateOnly)
}

func (g *guard) ChangeScramCredentials(ctx context.Context, cmd metadata.ChangeScramCredentials) ([]error, error) {
	for _, c := range cmd.Changes {
		if g.keeps(c.User.Name) {
			continue
		}
		if err := g.refuse("user " + c.User.Name); err != nil {
			return nil, err
		}
	}
	return g.Store.ChangeScramCredentials(ctx, cmd)
}
