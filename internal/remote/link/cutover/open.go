package cutover

import (
	"context"
	"encoding/json"
	"fmt"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/remote/link/feed"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
	"chronik/internal/storage/log"
)

// Open makes linked topics writable at the log ends in status, all in one change of the metadata.
// Their copying must have stopped (LinkSealed). It does not contact the source: the caller has
// compared these ends with it. INVALID_UPDATE_VERSION means that a leader is not ready or has a new
// epoch, and a later call may succeed. Topics that are already open are skipped.
func (s *Runner) Open(ctx context.Context, status *target.Status, topics []string) error {
	link := status.Link.Name
	cmd := metadata.ChangeLink{Link: link, Reason: "cutover from link " + link}
	for _, name := range topics {
		topic, linked, err := target.Linked(status.Image, link, name)
		switch {
		case err != nil:
			return err
		case !linked.State.Fed():
			continue
		case linked.State != metadata.LinkSealed:
			return kafka.ErrInvalidRequest.With("topic %s is %s, not sealed", name, linked.State)
		}
		for m := range topic.Partitions.All() {
			n := source.Name{Topic: name, Index: m.Index}
			switch p, ok := status.Partitions[n]; {
			case !ok || p.HighWatermark < p.End:
				return kafka.ErrInvalidUpdateVersion.With("the leader of %s has not committed all records yet", n)
			case p.LastStable < p.End:
				return kafka.ErrInvalidTxnState.With("%s has an open transaction at offset %d, which no coordinator here would end", n, p.LastStable)
			default:
				cmd.Open = append(cmd.Open, metadata.OpenPartition{
					Partition: topic.TopicPartition(m.Index), LeaderEpoch: p.LeaderEpoch, End: p.End, HighestProducer: p.HighestProducer,
				})
			}
		}
	}
	if cmd.Open == nil {
		return nil
	}
	return s.Change(ctx, cmd, false)
}

// abortRequest asks the leader of a linked partition whose copying has stopped (LinkSealed) to
// abort its open transactions.
type abortRequest struct {
	Partition   kafka.TopicPartition `json:"partition"`
	LeaderEpoch kafka.LeaderEpoch    `json:"leader_epoch"`
}

type abortResponse struct {
	Aborted []string `json:"aborted"` // descriptions of the aborted transactions, for the operator
}

var abortRPC = peer.RPC[*abortRequest, *abortResponse]{Method: peer.LinkAbort, Request: peer.JSON[abortRequest](), Response: peer.JSON[abortResponse]()}

// force makes linked topics writable as they are, without contacting the source.
func (c *cutover) force(ctx context.Context, status *target.Status, topics []target.Topic) error {
	c.Step = StepOpen
	c.warn("the source was not asked: records and offsets of groups that the link had not copied yet are missing here")
	var lacking []string
	for _, n := range target.PartitionsOf(topics...) {
		if p := status.Partitions[n]; p.SourceEnd > p.End {
			lacking = append(lacking, fmt.Sprintf("%s offsets %d to %d", n, p.End, p.SourceEnd-1))
		}
	}
	if lacking != nil {
		c.warn("at the last fetch, the source had records that are not copied: %s", finding.Some(lacking))
	}
	if c.DryRun {
		for _, n := range target.PartitionsOf(topics...) {
			if p := status.Partitions[n]; p.LastStable < p.HighWatermark {
				c.did("would abort the open transactions of %s from offset %d on", n, p.LastStable)
			}
		}
		c.did("would open for writing: %s", finding.Some(target.NamesOf(topics)))
		return nil
	}
	if following := target.InState(topics, metadata.LinkFollowing); len(following) > 0 {
		return c.move(ctx, following, metadata.LinkDraining, nil)
	}
	if draining := target.InState(topics, metadata.LinkDraining); len(draining) > 0 {
		return c.move(ctx, draining, metadata.LinkSealed, nil)
	}
	aborted := false
	for _, t := range topics {
		for m := range t.Partitions.All() {
			n := source.Name{Topic: t.Name, Index: m.Index}
			if p, ok := status.Partitions[n]; !ok || p.HighWatermark < p.End {
				return fmt.Errorf("the leader of %s has not committed all records yet", n)
			} else if p.LastStable < p.End {
				if err := c.abort(ctx, m.Leader, &abortRequest{t.TopicPartition(m.Index), m.LeaderEpoch}); err != nil {
					return fmt.Errorf("abort the transactions of %s: %w", n, err)
				}
				aborted = true
			}
		}
	}
	if aborted {
		return errAgain
	}
	return c.openAll(ctx, status, topics)
}

func (c *cutover) abort(ctx context.Context, leader kafka.BrokerID, r *abortRequest) (err error) {
	var resp *abortResponse
	if leader == c.s.NodeID {
		resp, err = c.s.serveAbort(ctx, peer.Identity{}, r)
	} else {
		resp, err = abortRPC.Call(ctx, c.s.Peers, leader, r)
	}
	if err != nil {
		return err
	}
	for _, what := range resp.Aborted {
		c.did("aborted %s", what)
		c.warn("an aborted transaction may be committed in its other partitions")
	}
	return nil
}

// serveAbort appends abort markers in this leader's own epoch. A former leader that has copied more
// records truncates them where that epoch begins.
func (s *Runner) serveAbort(ctx context.Context, _ peer.Identity, r *abortRequest) (*abortResponse, error) {
	p, t := s.Leading(r.Partition, r.LeaderEpoch), s.Store.Image().LinkedTopic(r.Partition.Topic)
	if p == nil || t == nil || t.State != metadata.LinkSealed {
		return nil, kafka.ErrNotLeaderOrFollower
	}
	end := p.LogEnd() // read the end before the producers, so that the later of two concurrent appends fails
	producers, err := p.Producers()
	if err != nil {
		return nil, err
	}
	resp, markers := &abortResponse{}, log.CompactedRange{From: end, Next: end}
	for _, producer := range producers {
		if producer.TransactionStart == kafka.NoOffset {
			continue
		}
		marker := feed.AbortMarker(producer, markers.Next, r.LeaderEpoch, s.Clock.Now().UnixMilli())
		markers.Batches, markers.Next = append(markers.Batches, marker...), markers.Next+1
		resp.Aborted = append(resp.Aborted, fmt.Sprintf("the transaction of producer %d in %s from offset %d",
			producer.ID, source.Name{Topic: p.Topic(), Index: r.Partition.Partition}, producer.TransactionStart))
	}
	if err := p.Feed(r.LeaderEpoch).Append(markers); err != nil {
		return nil, err
	}
	if len(resp.Aborted) > 0 {
		s.Logger.Warn("a forced cutover has aborted transactions", "link", t.Link, "aborted", resp.Aborted)
	}
	// Ignore errors: the next check finds out whether the markers are committed.
	_ = p.Feed(r.LeaderEpoch).Await(ctx, markers.Next, s.Clock.Now().Add(target.HoldMax))
	return resp, nil
}

// knownEnds returns the ends that the source's partitions should have if no other producer has
// written there. ok is false while a move back to the source (Runner.Back) is sending records.
func knownEnds(img *metadata.Image, t target.Topic) (ends []kafka.Offset, ok bool) {
	if t.Notes[returnNote] != "" {
		err := json.Unmarshal([]byte(t.Notes[sentNote]), &ends)
		return ends, err == nil
	}
	for p := range t.Partitions.All() {
		ends = append(ends, img.LinkedPartition(t.TopicPartition(p.Index)).Cutover)
	}
	return ends, true
}

// Growth returns a message for each cut-over topic that has received new records at the source.
func Growth(ctx context.Context, src *source.Client, img *metadata.Image, topics []target.Topic) (grown []string, err error) {
	if len(topics) == 0 {
		return nil, nil
	}
	catalog, err := src.Catalog(ctx, target.NamesOf(topics))
	if err != nil {
		return nil, err
	}
	var names []source.Name
	for _, t := range topics {
		if there := catalog.Topics[t.Name]; there != nil && there.Err == nil { // the source's topic may be deleted by now
			for i := range there.Partitions {
				names = append(names, source.Name{Topic: t.Name, Index: int32(i)})
			}
		}
	}
	ends, err := src.Offsets(ctx, source.Latest, names)
	for _, t := range topics {
		there := catalog.Topics[t.Name]
		known, ok := knownEnds(img, t)
		if there == nil || !ok {
			continue
		}
		var more kafka.Offset
		var where []string
		for i := range int32(len(there.Partitions)) {
			n, from := source.Name{Topic: t.Name, Index: i}, kafka.Offset(0)
			if int(i) < len(known) && !target.Recreated(t.LinkedTopic, there) {
				from = known[i]
			}
			if ends[n] > from {
				more, where = more+ends[n]-from, append(where, fmt.Sprintf("%s from offset %d", n, from))
			}
		}
		if more > 0 {
			grown = append(grown, fmt.Sprintf("topic %s: the source has grown by %s since the cutover, which are not copied: %s; "+
				"stop its producers, and send their records here", t.Name, human.Count(int64(more), "offset"), finding.Some(where)))
		}
	}
	return grown, err
}
