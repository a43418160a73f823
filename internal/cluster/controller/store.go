package controller

import (
	"context"
	"errors"
	"fmt"
	"log/slog"
	"maps"
	"slices"
	"strings"

	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/controller/formation"
	"chronik/internal/cluster/metadata"
)

// Barrier returns once this node has applied everything that was committed at the time of the call.
// Errors are retriable.
func (c *Controller) Barrier(ctx context.Context) error {
	done := make(chan error, 1)
	if !c.inbox.Post(func() { c.loop.barrier.waiting = append(c.loop.barrier.waiting, waiter{ctx, done}) }) {
		return errClosing
	}
	select {
	case err := <-done:
		return err
	case <-ctx.Done():
		return kafka.ErrRequestTimedOut.With("no controller confirmed in time that this node's metadata are current: %v", ctx.Err())
	}
}

// CreateTopics creates topics in one batch of records. A topic without an ID gets a random one.
func (c *Controller) CreateTopics(ctx context.Context, topics []metadata.CreateTopic, validateOnly bool) []metadata.CreateTopicResult {
	results := make([]metadata.CreateTopicResult, len(topics))
	var requested []metadata.CreateTopic
	var at []int // for each topic that is sent to the controller, its index in results
	for i, t := range topics {
		if t.ID.IsZero() {
			t.ID = kafka.NewTopicID()
		}
		results[i].Err = c.checkLevel(ctx, t.Config)
		if results[i].Err == nil {
			requested, at = append(requested, t), append(at, i)
		}
	}
	if len(requested) == 0 {
		return results
	}
	value, err := c.run(ctx, decide.CreateTopics{Topics: requested}, validateOnly)
	answers, _ := value.([]metadata.CreateTopicResult)
	if err == nil && len(answers) != len(requested) {
		err = kafka.ErrUnknownServerError.With("the controller answered for %d of %d topics", len(answers), len(requested))
	}
	for n, i := range at {
		if err == nil {
			results[i] = answers[n]
		} else {
			results[i].Err = err
		}
	}
	return results
}

// DeleteTopic deletes a topic.
func (c *Controller) DeleteTopic(ctx context.Context, id kafka.TopicID) error {
	return c.do(ctx, decide.DeleteTopic{ID: id}, false)
}

// CreatePartitions raises a topic's number of partitions.
func (c *Controller) CreatePartitions(ctx context.Context, cmd metadata.CreatePartitions, validateOnly bool) error {
	return c.do(ctx, cmd, validateOnly)
}

// SetConfig changes the configuration of one resource.
func (c *Controller) SetConfig(ctx context.Context, cmd metadata.SetConfig, validateOnly bool) error {
	if cmd.Resource.Type == metadata.TopicResource {
		set := map[string]string{}
		for name, value := range cmd.Values {
			if value != nil {
				set[name] = *value
			}
		}
		if err := c.checkLevel(ctx, set); err != nil {
			return err
		}
	}
	return c.do(ctx, cmd, validateOnly)
}

// AllocateProducerIDs reserves a block of producer IDs and returns the first ID and the size of the
// block.
func (c *Controller) AllocateProducerIDs(ctx context.Context) (kafka.ProducerID, int64, error) {
	value, err := c.run(ctx, decide.AllocateProducerIDs{}, false)
	if err != nil {
		return kafka.NoProducerID, 0, err
	}
	return value.(kafka.ProducerID), decide.ProducerIDBlock, nil
}

// RegisterBroker registers a process of a broker and returns the broker's epoch.
func (c *Controller) RegisterBroker(ctx context.Context, cmd metadata.RegisterBroker) (kafka.BrokerEpoch, error) {
	cmd.Release = c.o.Release
	if cmd.ID == c.o.NodeID {
		c.process.Store(&cmd.Incarnation)
	}
	value, err := c.run(ctx, cmd, false)
	if err != nil {
		return -1, err
	}
	return value.(kafka.BrokerEpoch), nil
}

// UnregisterBroker removes a broker from the cluster.
func (c *Controller) UnregisterBroker(ctx context.Context, id kafka.BrokerID) error {
	return c.do(ctx, decide.UnregisterBroker{ID: id}, false)
}

// ReassignPartitions moves replicas to other brokers. errs has one entry per partition, nil if the
// move was accepted. A non-nil err means that no move was accepted.
func (c *Controller) ReassignPartitions(ctx context.Context, cmd metadata.ReassignPartitions) (errs []error, err error) {
	return ask[[]error](ctx, c, cmd, false)
}

// SetPartitionLeader elects a leader.
func (c *Controller) SetPartitionLeader(ctx context.Context, cmd metadata.SetPartitionLeader) error {
	return c.do(ctx, cmd, false)
}

// UpdateISR changes a partition's in-sync set on behalf of its leader, and returns the new
// partition epoch.
func (c *Controller) UpdateISR(ctx context.Context, cmd metadata.UpdateISR) (kafka.PartitionEpoch, error) {
	return ask[kafka.PartitionEpoch](ctx, c, cmd, false)
}

// RecordDeletion records a deletion of records on behalf of a partition's leader.
func (c *Controller) RecordDeletion(ctx context.Context, cmd metadata.RecordDeletion) error {
	return c.do(ctx, cmd, false)
}

// ChangeLink changes a link, its topics or their partitions.
func (c *Controller) ChangeLink(ctx context.Context, cmd metadata.ChangeLink, validateOnly bool) error {
	return c.do(ctx, cmd, validateOnly)
}

// ChangeErasures starts an erasure, or changes receipts or lists of erased offsets.
func (c *Controller) ChangeErasures(ctx context.Context, cmd metadata.ChangeErasures, validateOnly bool) error {
	// A controller of an older release would not know the command.
	if err := c.Image().Require(compat.Erasures); err != nil {
		return err
	}
	return c.do(ctx, cmd, validateOnly)
}

// ChangeACLs adds and removes ACLs.
func (c *Controller) ChangeACLs(ctx context.Context, cmd metadata.ChangeACLs) error {
	_, err := c.runAccess(ctx, cmd, false)
	return err
}

// ChangeScramCredentials changes credentials. errs has one entry per change, nil if the change was
// accepted. A non-nil err means that no change was accepted.
func (c *Controller) ChangeScramCredentials(ctx context.Context, cmd metadata.ChangeScramCredentials) (errs []error, err error) {
	return c.runAccess(ctx, cmd, false)
}

// ChangeQuotas changes client quotas. errs has one entry per change, nil if the change was
// accepted. A non-nil err means that no change was accepted.
func (c *Controller) ChangeQuotas(ctx context.Context, cmd metadata.ChangeQuotas, validateOnly bool) (errs []error, err error) {
	return c.runAccess(ctx, cmd, validateOnly)
}

// ChangeTokens changes delegation tokens.
func (c *Controller) ChangeTokens(ctx context.Context, cmd metadata.ChangeTokens) error {
	return c.do(ctx, cmd, false)
}

// runAccess runs a command that changes ACLs, credentials or quotas.
func (c *Controller) runAccess(ctx context.Context, command any, validateOnly bool) ([]error, error) {
	value, err := c.run(ctx, command, validateOnly)
	errs, _ := value.([]error)
	return errs, err
}

// ResetFirstUser sets the user's password and makes it a super user, if the cluster has no super
// user or always is set. Call it before the node serves clients, and only on a single node. A nil
// user changes nothing.
func (c *Controller) ResetFirstUser(ctx context.Context, u *formation.FirstUser, always bool, logger *slog.Logger) error {
	who := c.Image().ACLs().SuperUsers()
	if u == nil || len(who) > 0 && !always {
		return nil
	}
	credentials, err := u.Credentials()
	if err != nil {
		return err
	}
	reason := "first user " + u.Name
	errs, err := c.ChangeScramCredentials(ctx, metadata.ChangeScramCredentials{Changes: credentials, Reason: reason})
	if err = errors.Join(append(errs, err)...); err != nil {
		return fmt.Errorf("set the password of %s: %w", u.Name, err)
	}
	if principal := "User:" + u.Name; !slices.Contains(who, principal) {
		list := strings.Join(append(who, principal), ";")
		err = c.SetConfig(ctx, metadata.SetConfig{Resource: metadata.Resource{Type: metadata.BrokerResource},
			Values: map[string]*string{metadata.SuperUsersKey: &list}, Reason: reason}, false)
	}
	if err != nil {
		return fmt.Errorf("make %s a super user: %w", u.Name, err)
	}
	logger.Warn("the password of the first user was set, and it may do everything", "user", u.Name)
	return nil
}

// ChangeTier changes the range of a partition's offsets in the bucket, after an upload or a
// deletion.
func (c *Controller) ChangeTier(ctx context.Context, cmd metadata.ChangeTier) error {
	return c.do(ctx, cmd, false)
}

// ReportLogs tells the controller where a broker's logs end, for partitions without a leader.
func (c *Controller) ReportLogs(ctx context.Context, cmd metadata.ReportLogs) error {
	return c.do(ctx, cmd, false)
}

// ForgetTier removes a deleted topic from the list of topics whose objects in the bucket await
// deletion.
func (c *Controller) ForgetTier(ctx context.Context, id kafka.TopicID) error {
	return c.do(ctx, decide.ForgetTier{ID: id}, false)
}

// KeepTopic deletes a topic so that it can be restored, or changes such a deleted topic.
func (c *Controller) KeepTopic(ctx context.Context, cmd metadata.KeepTopic) error {
	return c.do(ctx, cmd, false)
}

// ClaimBucket records a claim on the cluster's directory in the bucket; see metadata.Claim.
func (c *Controller) ClaimBucket(ctx context.Context, cmd metadata.ClaimBucket) error {
	return c.do(ctx, cmd, false)
}

// MirrorPartitions updates a standby's partitions from the cluster that it follows: their offset
// ranges in the bucket (tiers) and their minimum leader epochs.
func (c *Controller) MirrorPartitions(ctx context.Context, cmd metadata.MirrorPartitions) error {
	return c.do(ctx, cmd, false)
}

// Promote makes this standby stop following another cluster's directory in the bucket.
func (c *Controller) Promote(ctx context.Context, directory string) error {
	return c.do(ctx, decide.Promote{Directory: directory}, false)
}

// SkipProducerIDs ensures that all producer IDs allocated from now on are at least the argument
// above.
func (c *Controller) SkipProducerIDs(ctx context.Context, above kafka.ProducerID) error {
	if c.Image().NextProducerID() >= above {
		return nil
	}
	return c.do(ctx, decide.AllocateProducerIDs{Above: above}, false)
}

// RaiseLevel raises the cluster's level and returns it. INVALID_UPDATE_VERSION names the brokers
// that prevent the change.
func (c *Controller) RaiseLevel(ctx context.Context, to compat.Level, validateOnly bool) (compat.Level, error) {
	// A controller of an older release does not know this command.
	if err := c.controllerRuns(to, kafka.ErrInvalidUpdateVersion); err != nil {
		return 0, err
	}
	return ask[compat.Level](ctx, c, decide.RaiseLevel{To: to}, validateOnly)
}

// Releases returns the known releases of the registered brokers' processes. It does not block.
func (c *Controller) Releases() map[kafka.BrokerID]compat.Release { return c.o.releases(c.Image()) }

// releases returns the brokers' releases. Below level 1 the metadata do not record them, so they
// are taken from the handshakes of the connections.
func (o *Options) releases(img *metadata.Image) map[kafka.BrokerID]compat.Release {
	all := map[kafka.BrokerID]compat.Release{}
	for b := range img.Brokers() {
		switch {
		case b.ID == o.NodeID:
			all[b.ID] = o.Release
		case b.Epoch == 0: // a voter that has not registered yet
		case img.Has(compat.RecordedReleases):
			all[b.ID] = b.Release
		case o.Peer != nil:
			if at, ok := o.Peer(b.ID); ok && at.Incarnation == b.Incarnation {
				all[b.ID] = at.Release
			}
		}
	}
	return all
}

// checkLevel refuses topic keys that the cluster's level does not allow yet. The sender checks
// them, because a controller of an older release accepts any key.
func (c *Controller) checkLevel(ctx context.Context, values map[string]string) error {
	current := false
	for _, name := range slices.Sorted(maps.Keys(values)) {
		k := config.TopicKey(name)
		err := k.CheckLevel(c.Image().Level(), values[name])
		if err != nil && !current { // this node may not have applied a new level yet
			if current = true; c.Barrier(ctx) == nil {
				err = k.CheckLevel(c.Image().Level(), values[name])
			}
		}
		if err != nil {
			return kafka.ErrInvalidConfig.With("%v", err)
		}
	}
	return nil
}
