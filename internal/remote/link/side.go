package link

import (
	"context"
	"errors"
	"fmt"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/pace"
	"chronik/internal/base/rangeread"
)

// sidePatience is how long a job retries a request. It covers the restart of a broker.
const sidePatience = 2 * time.Minute

// side is a job's client for one of the two clusters.
type side struct {
	s    *Service
	name string // for messages
	// locate returns the leader of a partition and the topic's ID. fresh bypasses a cache.
	locate func(ctx context.Context, n Name, fresh bool) (kafka.BrokerID, kafka.TopicID, error)
	call   Call
	// spend is called with the size of each response or request that has records.
	spend func(ctx context.Context, bytes int)
}

// here returns the side for this cluster. It pins the topics' current IDs.
func (s *Service) here(call Call, j *job) *side {
	first := s.o.Store.Image()
	locate := func(_ context.Context, n Name, _ bool) (kafka.BrokerID, kafka.TopicID, error) {
		if topic := first.Topic(n.Topic); topic != nil {
			if p := s.o.Store.Image().Partition(topic.TopicPartition(n.Index)); p != nil {
				return p.Leader, topic.ID, nil
			}
		}
		return kafka.NoLeader, kafka.TopicID{}, refusal("the topic was deleted")
	}
	spend := func(_ context.Context, bytes int) { j.bytes.Add(int64(bytes)) }
	return &side{s: s, name: "this cluster", locate: locate, call: call, spend: spend}
}

// there returns the side for the source, limited to the link's rate. It pins the topic IDs in
// catalog.
func (s *Service) there(source *Source, catalog *Catalog) *side {
	var mu sync.Mutex
	newer := map[string]*SourceTopic{}
	locate := func(ctx context.Context, n Name, fresh bool) (kafka.BrokerID, kafka.TopicID, error) {
		first := catalog.Topics[n.Topic]
		if fresh {
			now, err := source.Catalog(ctx, []string{n.Topic})
			if err != nil {
				return kafka.NoLeader, first.ID, err
			}
			mu.Lock()
			newer[n.Topic] = now.Topics[n.Topic]
			mu.Unlock()
		}
		mu.Lock()
		defer mu.Unlock()
		t := newer[n.Topic]
		if t == nil {
			t = first
		}
		switch {
		case t.Err != nil:
			return kafka.NoLeader, first.ID, t.Err
		case t.ID != first.ID && !t.ID.IsZero() && !first.ID.IsZero():
			return kafka.NoLeader, first.ID, refusal("the topic was created anew")
		case int(n.Index) >= len(t.Partitions):
			return kafka.NoLeader, first.ID, kerr.UnknownTopicOrPartition
		}
		return t.Partitions[n.Index].Leader, first.ID, nil
	}
	call := func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
		return source.Broker(int(node)).Request(ctx, req)
	}
	var limiter pace.Limiter
	rate := pace.Rate{PerSecond: float64(source.link.BytesPerSecond), Credit: 100 * time.Millisecond}
	spend := func(ctx context.Context, bytes int) {
		_ = limiter.Wait(ctx, s.o.Clock, rate, float64(bytes)) // the next request fails if ctx has ended
	}
	return &side{s: s, name: "the source", locate: locate, call: call, spend: spend}
}

// atLeader calls try until it succeeds or fails for good, or sidePatience has passed.
func (d *side) atLeader(ctx context.Context, n Name, try func(context.Context, kafka.BrokerID, kafka.TopicID) error) error {
	clk := d.s.o.Clock
	for began, fails := clk.Now(), 0; ; fails++ {
		leader, id, err := d.locate(ctx, n, fails > 0)
		if err == nil && leader < 0 {
			err = kerr.LeaderNotAvailable
		}
		if err == nil {
			once, cancel := context.WithTimeout(ctx, requestMax)
			err = try(once, leader, id)
			cancel()
		}
		if err == nil {
			return nil
		}
		if !lasting(err) && clk.Now().Sub(began) > sidePatience { // a new job would only meet it again
			err = refusal("failing for %s: %v", sidePatience, err)
		}
		if lasting(err) || !clock.Sleep(ctx, clk, pace.Backoff(20*time.Millisecond, retryPause, fails)) {
			return fmt.Errorf("%s in %s: %w", n, d.name, err)
		}
	}
}

// Isolation levels.
const (
	readUncommitted int8 = iota
	readCommitted
)

// offsetAt returns the start or the end of a partition.
func (d *side) offsetAt(ctx context.Context, leader kafka.BrokerID, n Name, position int64, isolation int8) (kafka.Offset, error) {
	p := kmsg.NewListOffsetsRequestTopicPartition()
	p.Partition, p.Timestamp = n.Index, position
	req := kmsg.NewPtrListOffsetsRequest()
	req.IsolationLevel, req.Topics = isolation, []kmsg.ListOffsetsRequestTopic{{Topic: n.Topic, Partitions: []kmsg.ListOffsetsRequestTopicPartition{p}}}
	response, err := d.call(ctx, leader, req)
	if err != nil {
		return 0, err
	}
	resp := response.(*kmsg.ListOffsetsResponse)
	if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 {
		return 0, rangeread.ErrNoAnswer
	}
	answer := resp.Topics[0].Partitions[0]
	if err = kerr.ErrorForCode(answer.ErrorCode); err == nil && answer.Offset < 0 {
		err = errors.New("the leader returned no offset")
	}
	return kafka.Offset(answer.Offset), err
}

// end returns the high watermark or the last stable offset of a partition.
func (d *side) end(ctx context.Context, n Name, isolation int8) (offset kafka.Offset, err error) {
	err = d.atLeader(ctx, n, func(ctx context.Context, leader kafka.BrokerID, _ kafka.TopicID) (err error) {
		offset, err = d.offsetAt(ctx, leader, n, Latest, isolation)
		return err
	})
	return offset, err
}
