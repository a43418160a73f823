package decide

import (
	"maps"
	"math"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// linkedEpochMax is the highest leader epoch that a source may have. It leaves room for the jump to
// the next range of epochs (see kafka.EpochRangeSize) when the topic becomes writable.
const linkedEpochMax = math.MaxInt32 - 2*kafka.EpochRangeSize

// linked returns one of the link's topics, with its link state.
func (c *linkChange) linked(id kafka.TopicID) (*metadata.Topic, *metadata.LinkedTopic, error) {
	t := c.Image.LinkedTopic(id)
	if t == nil || t.Link != c.link.Name {
		return nil, nil, kafka.ErrUnknownTopicID.With("link %s has no topic with the ID %s; it may have been deleted", c.link.Name, id)
	}
	return c.Image.TopicByID(id), t, nil
}

// follow creates a linked topic, or adds partitions to it. The topic and its link state are written
// in one entry, so that clients can never write to it.
func (c *linkChange) follow(f *metadata.FollowTopic) error {
	have := 0
	if topic := c.Image.Topic(f.Name); topic != nil && topic.ID == f.ID {
		have = topic.Partitions.Len()
		_, t, err := c.linked(f.ID)
		if err != nil || have >= len(f.Starts) {
			return err
		}
		if !t.State.Fetches() {
			return kafka.ErrInvalidUpdateVersion.With("topic %s is %s, and gets no more partitions from link %s", f.Name, t.State, t.Link)
		}
		d, err := c.addPartitions(metadata.CreatePartitions{Topic: f.Name, Count: int32(len(f.Starts)), Reason: c.reason()})
		if c.records = d.Records; err != nil {
			return err
		}
	} else if err := c.createLinked(f); err != nil {
		return err
	}
	for i := have; i < len(f.Starts); i++ {
		c.putPartition(kafka.TopicPartition{Topic: f.ID, Partition: int32(i)}, metadata.LinkedPartition{Start: max(f.Starts[i], 0)})
	}
	return nil
}

func (c *linkChange) createLinked(f *metadata.FollowTopic) (err error) {
	switch {
	case !c.link.Selects(f.Name):
		return kafka.ErrInvalidUpdateVersion.With("link %s does not select topic %s", c.link.Name, f.Name)
	case len(f.Starts) > c.Limits.PartitionsPerRequest:
		return kafka.ErrPolicyViolation.With("topic %s has %d partitions, the limit is %d", f.Name, len(f.Starts), c.Limits.PartitionsPerRequest)
	case metadata.ClaimsSchemas(f.Config):
		return kafka.ErrInvalidConfig.With("a linked topic cannot have %s=true", metadata.SchemasKey)
	}
	replicas := int16(-1)
	if f.Replaces != nil {
		if replicas, err = c.deleteEmpty(f.Name, f.Replaces); err != nil {
			return err
		}
	}
	record, err := c.createTopic(metadata.CreateTopic{
		Name: f.Name, ID: f.ID, Partitions: int32(len(f.Starts)), ReplicationFactor: replicas, Config: f.Config, Reason: c.reason(),
	})
	if err != nil {
		return err
	}
	if created := record.GetTopicCreated(); created != nil { // its epochs follow those of the source
		created.FirstLeaderEpoch = 0
	}
	for _, p := range record.GetTopicCreated().GetPartitions() { // start with a high leader epoch, above that of most sources
		p.LeaderEpoch = metadata.LinkEpochs
	}
	c.records = append(c.records, record)
	c.putTopic(&metadata.LinkedTopic{
		ID: f.ID, Link: c.link.Name, SourceID: f.SourceID, State: metadata.LinkFollowing, Created: c.cmd.Time, Since: c.cmd.Time, Notes: f.Notes,
	})
	return nil
}

// nextLinkStates returns the states to which changeTopic may move a topic. It omits the step from
// LinkSealed to LinkOpen, which only the method open may take.
func nextLinkStates(from metadata.LinkState) []metadata.LinkState {
	switch from {
	case metadata.LinkFollowing:
		return []metadata.LinkState{metadata.LinkDraining}
	case metadata.LinkDraining, metadata.LinkSealed:
		return []metadata.LinkState{metadata.LinkFollowing, metadata.LinkDraining, metadata.LinkSealed}
	case metadata.LinkOpen:
		return []metadata.LinkState{metadata.LinkReturning}
	case metadata.LinkReturning:
		return []metadata.LinkState{metadata.LinkOpen, metadata.LinkReturned}
	}
	return []metadata.LinkState{metadata.LinkOpen}
}

func (c *linkChange) changeTopic(change metadata.ChangeLinkedTopic) error {
	topic, old, err := c.linked(change.ID)
	switch {
	case err != nil:
		return err
	case old.State != change.From && old.State != change.To:
		return kafka.ErrInvalidUpdateVersion.With("topic %s of link %s is %s, not %s", topic.Name, old.Link, old.State, change.From)
	case old.State != change.To && !slices.Contains(nextLinkStates(old.State), change.To):
		return kafka.ErrInvalidRequest.With("topic %s of link %s is %s, and cannot become %s", topic.Name, old.Link, old.State, change.To)
	}
	t := *old
	t.State, t.Notes = change.To, map[string]string{}
	maps.Copy(t.Notes, old.Notes)
	for key, value := range change.Notes {
		if _, ok := t.Notes[key]; ok && change.KeepNotes {
			continue
		}
		if delete(t.Notes, key); value != nil {
			t.Notes[key] = *value
		}
	}
	if t.State != old.State {
		t.Since = c.cmd.Time
	} else if maps.Equal(t.Notes, old.Notes) {
		return nil
	}
	c.putTopic(&t)
	if t.State.Fetches() != old.State.Fetches() || (t.State == metadata.LinkOpen) != (old.State == metadata.LinkOpen) {
		for p := range topic.Partitions.All() {
			c.raiseEpoch(topic.TopicPartition(p.Index), p.LeaderEpoch+1, c.reason())
		}
	}
	return nil
}

// open is the cutover: it makes topics in the state LinkSealed writable. The same entry raises
// their leader epochs and the next producer ID above those of the source, because the first write
// already depends on both.
func (c *linkChange) open(partitions []metadata.OpenPartition) error {
	named, highest := map[kafka.TopicID]int{}, kafka.NoProducerID
	err := eachOnce(partitions, func(o metadata.OpenPartition) kafka.TopicPartition { return o.Partition }, func(o metadata.OpenPartition) error {
		topic, t, err := c.linked(o.Partition.Topic)
		if err != nil || !t.State.Fed() { // an earlier attempt has opened the topic
			return err
		}
		p := topic.Partitions.At(o.Partition.Partition)
		if t.State != metadata.LinkSealed || p == nil || p.LeaderEpoch != o.LeaderEpoch {
			return kafka.ErrInvalidUpdateVersion.With("%s-%d is not sealed in leader epoch %d", topic.Name, o.Partition.Partition, o.LeaderEpoch)
		}
		if named[topic.ID]++; named[topic.ID] == 1 {
			opened := *t
			opened.State, opened.Since = metadata.LinkOpen, c.cmd.Time
			c.putTopic(&opened)
		}
		state := c.Image.LinkedPartition(o.Partition)
		state.Cutover, state.Stop, state.Order = o.End, metadata.LinkStop{}, ""
		c.putPartition(o.Partition, state)
		epoch := p.LeaderEpoch + metadata.LinkEpochs
		// If producer IDs of the two clusters may overlap, jump to the next range of epochs.
		// Replicas then drop the state of the source's producers; see kafka.EpochRangeSize.
		if c.link.OwnProducerIDs > 0 || o.HighestProducer >= c.link.ProducerIDFloor {
			epoch = (kafka.LeaderEpoch(epoch.Range()) + 1) * kafka.EpochRangeSize
		}
		c.raiseEpoch(o.Partition, epoch, c.reason())
		highest = max(highest, o.HighestProducer)
		return nil
	})
	if err != nil {
		return err
	}
	for _, o := range partitions {
		if n, topic := named[o.Partition.Topic], c.Image.TopicByID(o.Partition.Topic); n > 0 && n != topic.Partitions.Len() {
			return kafka.ErrInvalidUpdateVersion.With("topic %s has %d partitions, not %d", topic.Name, topic.Partitions.Len(), n)
		}
	}
	// If the source's highest ID is so high that few IDs would be left, do not skip past it. The
	// new range of epochs is enough protection.
	if highest >= 0 && highest < math.MaxInt64/2 {
		c.skipProducerIDs(highest + metadata.LinkProducerIDs)
	}
	return nil
}

func (c *linkChange) report(r metadata.LinkReport) error {
	topic, t, err := c.linked(r.Partition.Topic)
	p := c.Image.Partition(r.Partition)
	if err != nil || p == nil || p.LeaderEpoch != r.LeaderEpoch || !t.State.Fetches() {
		return nil // the report is outdated; the current leader will repeat it if it still applies
	}
	state := c.Image.LinkedPartition(r.Partition)
	switch {
	case r.SourceEpoch != nil && *r.SourceEpoch > linkedEpochMax:
		state.Stop = metadata.LinkStop{Cause: metadata.StopDiffers, Text: "the source's leader epoch is too high for a copy to lead above it"}
	case r.SourceEpoch != nil && *r.SourceEpoch >= p.LeaderEpoch:
		c.raiseEpoch(r.Partition, *r.SourceEpoch+metadata.LinkEpochs, "leading above the source of link "+t.Link)
	case r.Stop != nil && !state.Stopped():
		state.Stop, state.Order, state.Since = *r.Stop, "", c.cmd.Time
		state.Stop.Text = strings.ToValidUTF8(state.Stop.Text, "?")
	case r.Skip != nil && !state.Stopped() && r.Skip.To > state.Start:
		state.Start, state.Order = r.Skip.To, ""
		state.Skipped += int64(r.Skip.To - r.Skip.From)
	case r.Discard && state.Order == metadata.OrderDiscard:
		if state.Order = ""; c.checkDiscard(topic, p, state.Stop) == nil { // check again: records may have been uploaded since the order
			state.Stop = metadata.LinkStop{}
			c.records = append(c.records, c.epochRaised(r.Partition, p.LeaderEpoch+1, metadata.DiscardReason, true))
		}
	}
	c.putPartition(r.Partition, state)
	return nil
}

// checkDiscard refuses to truncate a linked partition if the records to be removed have had effects
// that a truncation cannot undo.
func (c *linkChange) checkDiscard(topic *metadata.Topic, p *metadata.Partition, stop metadata.LinkStop) error {
	var why string
	switch table := topic.Config["chronik.table"]; {
	case p.Tier.Served() != nil && p.Tier.End > stop.From:
		why = "they are in the bucket"
	case strings.Contains(topic.Config["cleanup.policy"], "compact"):
		why = "compaction may have removed the older records of their keys"
	case table != "" && table != "none":
		why = "the topic's table has them"
	default:
		return nil
	}
	return kafka.ErrPolicyViolation.With("cannot discard the records of %s-%d from offset %d on: %s; "+
		"copy the topic anew with `chronik link resume %s --recopy`", topic.Name, p.Index, stop.From, why, topic.Name)
}

func (c *linkChange) order(o metadata.OrderPartition) error {
	topic, t, err := c.linked(o.Partition.Topic)
	if err != nil {
		return err
	}
	index, state := o.Partition.Partition, c.Image.LinkedPartition(o.Partition)
	switch stop := state.Stop; {
	case !t.State.Fetches():
		return kafka.ErrInvalidRequest.With("topic %s is %s, and does not follow link %s", topic.Name, t.State, t.Link)
	case !state.Stopped():
		return kafka.ErrInvalidRequest.With("%s-%d has not stopped", topic.Name, index)
	case o.Order == metadata.OrderRetry:
		state.Stop, state.Order = metadata.LinkStop{}, ""
	case o.Order == metadata.OrderSkip && stop.Cause == metadata.StopLost:
		state.Stop, state.Order = metadata.LinkStop{}, o.Order
	case o.Order == metadata.OrderSkip && stop.Cause == metadata.StopCompacted && stop.To > stop.From: // only if the stop names the offsets that may lack tombstones
		state.Stop, state.AcceptedTo = metadata.LinkStop{}, stop.To
	case o.Order == metadata.OrderDiscard && stop.Cause == metadata.StopTruncated:
		if err := c.checkDiscard(topic, c.Image.Partition(o.Partition), stop); err != nil {
			return err
		}
		state.Order = o.Order
	default:
		return kafka.ErrInvalidRequest.With("%s does not help %s-%d: %s", o.Order, topic.Name, index, stop.Text)
	}
	state.Since = c.cmd.Time
	c.putPartition(o.Partition, state)
	return nil
}

func (c *linkChange) recopy(id kafka.TopicID) error {
	topic, t, err := c.linked(id)
	switch {
	case err != nil:
		return err
	case !t.State.Fed():
		return kafka.ErrPolicyViolation.With("topic %s is %s: it may have records that the source of link %s lacks", topic.Name, t.State, t.Link)
	case t.State != metadata.LinkFollowing:
		return cutoverBegun(topic)
	case !c.link.Selects(topic.Name):
		return kafka.ErrPolicyViolation.With("link %s no longer selects topic %s, and would not copy it again", t.Link, topic.Name)
	}
	c.records = append(c.records, topicDeleted(id, c.reason()))
	return nil
}

// cutoverBegun returns the error for an attempt to delete a topic during its cutover. The topic's
// notes record that writes to the source were blocked, and that knowledge would be lost.
func cutoverBegun(topic *metadata.Topic) error {
	return kafka.ErrPolicyViolation.With("the cutover of topic %s has begun, and may have fenced the source; "+
		"first run `chronik link cutover %[1]s --cancel`", topic.Name)
}
