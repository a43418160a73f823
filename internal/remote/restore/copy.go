package restore

import (
	"bytes"
	"cmp"
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/ownership"
)

// copier makes the metadata of this cluster match a backup. All steps can be repeated. In a
// restore, the steps only add missing items. In a cluster that follows another cluster, they also
// change items that differ, and remove items that the followed cluster no longer has.
type copier struct {
	store  metadata.Store
	from   *source
	result *Result
	static *config.Config // this node's configuration; nil for the defaults
	// held overrides the backup's uploaded range (tier) for partitions whose objects have not all
	// arrived. A nil value leaves the partition's current tier in place.
	held map[kafka.TopicPartition]*metadata.Tier
	// follows is true if this cluster is a standby of the backup's cluster, and false in a restore.
	follows bool
	// keeps reports whether a user keeps the credentials that were set in this cluster, instead of
	// getting the backup's.
	keeps func(user string) bool
}

func (c *copier) reason() string {
	if c.follows {
		return "as in the followed cluster"
	}
	return "restored"
}

func (c *copier) sieve() *metadata.Sieve { return &metadata.Sieve{Level: c.store.Image().Level()} }

// ownKeys are the configuration keys that are never copied from a backup.
var ownKeys = map[string]bool{metadata.BucketDirectoryKey: true, metadata.FollowsKey: true,
	metadata.PromoteKey: true, metadata.RestoresKey: true, metadata.DiscardsKey: true,
	metadata.ErasesKey: true, metadata.AcceptLossKey: true, metadata.SuperUsersKey: true}

// changes returns the changes to apply to a resource whose configuration is have here, and want in
// the backup.
func (c *copier) changes(have, want map[string]string) map[string]*string {
	values := map[string]*string{}
	for key, value := range want {
		if old, ok := have[key]; !ownKeys[key] && (!ok || c.follows && old != value) {
			values[key] = &value
		}
	}
	for key := range have {
		if _, ok := want[key]; !ok && c.follows && !ownKeys[key] {
			values[key] = nil
		}
	}
	return values
}

// config copies the cluster-wide broker settings and the configuration of groups. It skips the
// settings of single brokers and the logouts, which belong to the other cluster's nodes and
// sessions. The members of roles are copied with the ACLs.
func (c *copier) config(ctx context.Context) error {
	resources := map[metadata.Resource]bool{allBrokers: true}
	for resource := range c.from.img.ConfiguredResources() {
		resources[resource] = true
	}
	if c.follows {
		for resource := range c.store.Image().ConfiguredResources() {
			resources[resource] = true
		}
	}
	// A standby logs its failures whenever their list changes, so the order must not vary.
	for _, resource := range slices.SortedFunc(maps.Keys(resources), func(a, b metadata.Resource) int {
		return cmp.Or(cmp.Compare(a.Type, b.Type), cmp.Compare(a.Name, b.Name))
	}) {
		if resource.Type == metadata.BrokerResource && resource.Name != "" || resource.Type == metadata.LogoutResource ||
			resource.Type == metadata.RoleResource {
			continue
		}
		want := c.from.img.Config(resource)
		if resource == allBrokers {
			want = c.from.clusterSettings(c.static)
			c.keepIdleGroups(want)
		}
		if err := c.setConfig(ctx, resource, cmp.Or(resource.Name, "all brokers"), want); err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) setConfig(ctx context.Context, resource metadata.Resource, name string, want map[string]string) error {
	values := c.changes(c.store.Image().Config(resource), c.sieve().Config(resource, want))
	if len(values) == 0 {
		return nil
	}
	err := c.store.SetConfig(ctx, metadata.SetConfig{Resource: resource, Values: values, Reason: c.reason()}, false)
	return c.result.fail("configuration of "+name, err)
}

// access copies ACLs, roles, users, tokens and quotas. A followed cluster's super users are added
// only when this cluster is promoted.
func (c *copier) access(ctx context.Context) error {
	for _, step := range []func(context.Context) error{c.permissions, c.users, c.tokens, c.superUsers, c.quotas} {
		if err := step(ctx); err != nil {
			return err
		}
	}
	return nil
}

func (c *copier) users(ctx context.Context) error {
	users := metadata.ChangeScramCredentials{Reason: c.reason()}
	img := c.store.Image()
	for user, credential := range c.from.img.ScramCredentials() {
		old, ok := img.ScramCredential(user.Name, user.Mechanism)
		if !ok || c.follows && !c.keeps(user.Name) && !sameCredential(old, credential) {
			users.Changes = append(users.Changes, metadata.ScramChange{User: user, Credential: credential})
		}
	}
	for user := range img.ScramCredentials() {
		if _, ok := c.from.img.ScramCredential(user.Name, user.Mechanism); !ok && c.follows && !c.keeps(user.Name) {
			users.Changes = append(users.Changes, metadata.ScramChange{User: user})
		}
	}
	if len(users.Changes) == 0 {
		return nil
	}
	errs, err := c.store.ChangeScramCredentials(ctx, users)
	for i := range errs {
		err = cmp.Or(err, c.result.fail("user "+users.Changes[i].User.Name, errs[i]))
	}
	return c.result.fail("users", err)
}

// superUsers adds the other cluster's super users to those of this one.
func (c *copier) superUsers(ctx context.Context) error {
	have := c.store.Image().ACLs().SuperUsers()
	all := lists.Set(have, c.from.img.ACLs().SuperUsers())
	if c.follows || len(all) == len(have) {
		return nil
	}
	list := strings.Join(all, ";")
	return c.result.fail("super users", c.store.SetConfig(ctx, metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource},
		Values: map[string]*string{metadata.SuperUsersKey: &list}, Reason: c.reason()}, false))
}

func sameCredential(a, b metadata.ScramCredential) bool {
	return a.Iterations == b.Iterations && bytes.Equal(a.Salt, b.Salt) && bytes.Equal(a.StoredKey, b.StoredKey) && bytes.Equal(a.ServerKey, b.ServerKey)
}

func (c *copier) quotas(ctx context.Context) error {
	quotas := metadata.ChangeQuotas{Reason: c.reason()}
	have := maps.Collect(c.store.Image().Quotas().All())
	want := maps.Collect(c.from.img.Quotas().All())
	add := func(entity metadata.QuotaEntity) {
		change := metadata.QuotaChange{Entity: entity, Values: map[string]*float64{}}
		for key, value := range want[entity] {
			if old, ok := have[entity][key]; !c.follows || !ok || old != value {
				change.Values[key] = &value
			}
		}
		for key := range have[entity] {
			if _, ok := want[entity][key]; !ok && c.follows {
				change.Values[key] = nil
			}
		}
		if len(change.Values) > 0 {
			quotas.Changes = append(quotas.Changes, change)
		}
		delete(have, entity)
	}
	for entity := range c.from.img.Quotas().All() {
		add(entity)
	}
	for entity := range have { // remove the quotas that the backup lacks
		add(entity)
	}
	if len(quotas.Changes) == 0 {
		return nil
	}
	errs, err := c.store.ChangeQuotas(ctx, quotas, false)
	for i := range errs {
		err = cmp.Or(err, c.result.fail("quotas of "+quotas.Changes[i].Entity.String(), errs[i]))
	}
	return c.result.fail("quotas", err)
}

func (c *copier) topics(ctx context.Context) error {
	if c.follows {
		if err := c.deleteTopics(ctx); err != nil {
			return err
		}
	}
	for topic := range c.from.topics() {
		img := c.store.Image()
		var err error
		switch here := img.Topic(topic.Name); {
		case here == nil:
			err = c.createTopic(ctx, img, topic)
		case c.follows, img.Restores() && here.ID == topic.ID: // a later backup may have arrived, which lists more uploaded records
			err = c.changeTopic(ctx, here, topic)
		default:
			c.result.Failed = append(c.result.Failed, c.from.nameTaken(img, topic)...)
		}
		if err != nil {
			return err
		}
	}
	return nil
}

// nameTaken returns a message if a topic with records in the bucket cannot be restored because
// another topic has its name; otherwise nil.
func (s *source) nameTaken(img *metadata.Image, topic *metadata.Topic) []string {
	if img.Topic(topic.Name) == nil || img.TopicByID(topic.ID) != nil || !s.img.HasTier(topic) {
		return nil
	}
	return []string{fmt.Sprintf("topic %s: this cluster has another topic of that name", topic.Name)}
}

func (c *copier) createTopic(ctx context.Context, img *metadata.Image, topic *metadata.Topic) error {
	cmd := metadata.CreateTopic{
		Name: topic.Name, ID: topic.ID, Partitions: int32(topic.Partitions.Len()),
		Config:            c.sieve().Config(metadata.Resource{Type: metadata.TopicResource}, topic.Config),
		ReplicationFactor: int16(c.from.replicas(topic, target{img: img, static: c.static})), Reason: c.reason(),
	}
	if c.from.img.HasTier(topic) {
		cmd.Continues = topic.Continues
		// A fork that shares no records is like any other topic. Its source may not exist.
		if len(topic.Shares) > 0 {
			cmd.ForkOf, cmd.Shares = topic.ForkOf, topic.Shares
		}
		for p := range topic.Partitions.All() {
			tier := c.from.img.TierOf(topic.TopicPartition(p.Index))
			tier.LeaderEpoch = p.LeaderEpoch + metadata.PromotedEpochs
			tier.Copy = tier.Copy || p.Tier == nil && !topic.Tiered() && c.from.img.BacksUp()
			cmd.Tiers = append(cmd.Tiers, tier)
		}
	} else if c.follows { // its records are not copied, so it gets a new ID
		cmd.ID = kafka.NewTopicID()
	} else {
		cmd.ID = emptyCopyID(img, topic)
	}
	results := c.store.CreateTopics(ctx, []metadata.CreateTopic{cmd}, false)
	for errors.Is(results[0].Err, kafka.ErrInvalidReplicationFactor) && int(cmd.ReplicationFactor) > max(1, topic.Partitions.At(0).ReplicationFactor()) {
		cmd.ReplicationFactor-- // some nodes may not accept new replicas, so try fewer
		results = c.store.CreateTopics(ctx, []metadata.CreateTopic{cmd}, false)
	}
	return c.result.fail("topic "+topic.Name, results[0].Err)
}

// producerIDs skips the producer IDs that the other cluster has allocated, because they occur in
// the copied records. It also leaves room for IDs that a followed cluster allocates later.
func (c *copier) producerIDs(ctx context.Context) error {
	next := c.from.img.NextProducerID()
	if c.store.Image().NextProducerID() >= next+ownership.ProducerIDRoom/2 {
		return nil
	}
	return c.store.SkipProducerIDs(ctx, next+ownership.ProducerIDRoom)
}

// links copies the links to other Kafka clusters. Their topics thus stay closed to producers, and
// the links resume once this cluster is promoted. Backups do not include the credentials of links.
func (c *copier) links(ctx context.Context) error {
	img := c.store.Image()
	inherit := func(name string, state *metadata.InheritLink) error {
		return c.result.fail("link "+name, c.store.ChangeLink(ctx, metadata.ChangeLink{Link: name, Reason: c.reason(), Inherit: state}, false))
	}
	if img.Follows() == "" {
		return nil
	}
	for l := range img.Links() {
		if c.follows && !img.Restores() && c.from.img.Link(l.Name) == nil {
			if err := inherit(l.Name, &metadata.InheritLink{}); err != nil {
				return err
			}
		}
	}
	for l := range c.from.img.Links() {
		if own := img.Link(l.Name); own != nil && img.Restores() && own.ClusterID != l.ClusterID {
			c.result.Failed = append(c.result.Failed, "link "+l.Name+": this cluster has another link of that name")
			continue
		}
		state := &metadata.InheritLink{Link: new(*l)}
		state.Link.OwnProducerIDs = max(1, l.OwnProducerIDs) // nonzero records that this cluster has allocated producer IDs of its own
		for there, linked := range c.from.img.LinkedTopics(l.Name) {
			if here := img.Topic(there.Name); here != nil && isCopy(img, here, there) {
				t := metadata.InheritedTopic{Topic: *linked}
				t.Topic.ID = here.ID
				for p := range there.Partitions.All() {
					t.Partitions = append(t.Partitions, c.from.img.LinkedPartition(there.TopicPartition(p.Index)))
				}
				state.Topics = append(state.Topics, t)
			}
		}
		if err := inherit(l.Name, state); err != nil {
			return err
		}
	}
	return nil
}

// isCopy reports whether the topic here was created from the backup. A cluster that is being
// restored may already have had a topic of that name.
func isCopy(img *metadata.Image, here, there *metadata.Topic) bool {
	return here.ID == there.ID || !img.Restores() || here.ID == emptyCopyID(img, there)
}

// emptyCopyID returns the new ID of a topic that is restored without its records.
func emptyCopyID(img *metadata.Image, there *metadata.Topic) (id kafka.TopicID) {
	sum := sha256.Sum256(append([]byte(img.ClusterID()), there.ID[:]...))
	copy(id[:], sum[:])
	id[0] &= 0x7f // as with kafka.NewTopicID, its text does not begin with a dash
	return id
}

// tokens copies delegation tokens. It skips the tokens of a user who has a different password here:
// they would let the other cluster's user of that name log in as the local one. A standby removes
// all tokens that it did not copy, because it could not expire them.
func (c *copier) tokens(ctx context.Context) error {
	img := c.store.Image()
	keeps := c.keeps
	if !c.follows {
		keeps = func(user string) bool { return !bytes.Equal(img.Salts(user), c.from.img.Salts(user)) }
	}
	var removed []string
	for id, t := range img.Tokens() {
		if c.follows && (keeps(t.Owner) || c.from.img.Token(id) == nil) {
			removed = append(removed, id)
		}
	}
	var copied []metadata.Token
	for id, t := range c.from.img.Tokens() {
		old := img.Token(id)
		if (old == nil || c.follows && old.ExpiryMillis != t.ExpiryMillis) && !keeps(t.Owner) {
			copied = append(copied, *t)
		}
	}
	var changes []metadata.ChangeTokens
	for part := range slices.Chunk(removed, metadata.TokensPerChange) {
		changes = append(changes, metadata.ChangeTokens{Remove: part, Reason: c.reason()})
	}
	for part := range slices.Chunk(copied, metadata.TokensPerChange/10) { // a token can have 8 KiB
		changes = append(changes, metadata.ChangeTokens{Copy: part, Reason: c.reason()})
	}
	for _, change := range changes {
		if err := c.store.ChangeTokens(ctx, change); err != nil {
			return c.result.fail("delegation tokens", err)
		}
	}
	return nil
}
