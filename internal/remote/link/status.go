package link

import (
	"context"
	"fmt"
	"maps"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
)

// nodeMax is how long another node may take to respond.
const nodeMax = 5 * time.Second

// NodeStatus is one node's view of a link. Nodes exchange it as JSON.
type NodeStatus struct {
	Node kafka.BrokerID `json:"node"`
	// Bytes were appended since the node started or the link last changed.
	Bytes      int64             `json:"bytes"`
	Speed      Speed             `json:"speed"`
	Problems   []string          `json:"problems"`
	Notes      []string          `json:"notes,omitempty"` // what the link leaves out by design
	Partitions []PartitionStatus `json:"partitions"`      // that the node leads
}

// PartitionStatus is a linked partition as its leader sees it.
type PartitionStatus struct {
	Topic       string            `json:"topic"`
	Index       int32             `json:"index"`
	LeaderEpoch kafka.LeaderEpoch `json:"leader_epoch"`

	Start         kafka.Offset `json:"start"`
	LastStable    kafka.Offset `json:"last_stable"`
	HighWatermark kafka.Offset `json:"high_watermark"`
	End           kafka.Offset `json:"end"`
	// HighestProducer is only set while the topic is sealed.
	HighestProducer kafka.ProducerID `json:"highest_producer"`

	// The source's offsets as of the last fetch; NoOffset if they are unknown.
	SourceStart  kafka.Offset `json:"source_start"`
	SourceStable kafka.Offset `json:"source_stable"`
	SourceEnd    kafka.Offset `json:"source_end"`
	// Fetching means that the log was compared with the source, and is being fetched.
	Fetching bool `json:"fetching,omitempty"`
	// Synced is the latest time up to which all of the source's records are known to be fetched, in
	// milliseconds since 1970. During the first copy it is the time at which the copy began.
	Synced int64 `json:"synced,omitempty"`
	// LastTimestamp is the largest timestamp of the last batch; 0 if it is unknown.
	LastTimestamp int64 `json:"last_timestamp,omitempty"`
	// LagBytes is estimated from the sizes of the records that were fetched.
	LagBytes  int64  `json:"lag_bytes,omitempty"`
	Converted int64  `json:"converted,omitempty"` // messages of format 0 or 1 that this leader has rebuilt
	Waits     string `json:"waits,omitempty"`     // why the partition makes no progress
}

// Lag returns the number of offsets that the source is known to have, and that are not committed
// here.
func (p *PartitionStatus) Lag() int64 {
	return int64(max(0, p.SourceEnd-max(p.HighWatermark, p.SourceStart)))
}

// Status is the state of a link, combined from all nodes.
type Status struct {
	Image      *metadata.Image
	Link       *metadata.Link
	Bytes      map[kafka.BrokerID]int64 // see NodeStatus
	Speeds     map[kafka.BrokerID]Speed
	Problems   []string
	Notes      []string
	Partitions map[Name]PartitionStatus // without those whose current leader has not responded
}

type statusRequest struct {
	Link string `json:"link"`
}

var statusRPC = peer.RPC[*statusRequest, *NodeStatus]{Method: peer.LinkStatus, Request: peer.JSON[statusRequest](), Response: peer.JSON[NodeStatus]()}

func (s *Service) serveStatus(_ context.Context, _ peer.Identity, r *statusRequest) (*NodeStatus, error) {
	return s.Local(r.Link), nil
}

// Local returns this node's view of a link. It uses no network.
func (s *Service) Local(link string) *NodeStatus {
	n, img := &NodeStatus{Node: s.o.NodeID}, s.o.Store.Image()
	s.mu.Lock()
	r := s.mu.running[link]
	s.mu.Unlock()
	var usual float64
	if r != nil {
		r.fetcher.mu.Lock()
		n.Bytes, usual = r.fetcher.mu.bytes, r.fetcher.offsetBytesLocked()
		r.fetcher.mu.Unlock()
		n.Speed = r.speed.read()
	}
	for topic, linked := range img.LinkedTopics(link) {
		for m := range topic.Partitions.All() {
			if m.Leader != s.o.NodeID {
				continue
			}
			if p, ok := s.partitionStatus(topic, m, linked.State); ok {
				if r != nil {
					r.describe(topic.TopicPartition(m.Index), linked.State, &p, usual)
				}
				n.Partitions = append(n.Partitions, p)
			}
		}
	}
	if r == nil {
		return n
	}
	r.mu.Lock()
	defer r.mu.Unlock()
	n.Problems, n.Notes = r.findingsLocked()
	n.Problems = append(n.Problems, r.problems...)
	for _, what := range slices.Sorted(maps.Keys(r.failed)) {
		n.Problems = append(n.Problems, fmt.Sprintf("node %d cannot %s: %s", n.Node, what, r.failed[what]))
	}
	return n
}

// LocalPartition returns the status of a partition; false unless this node leads it.
func (s *Service) LocalPartition(topic *metadata.Topic, m *metadata.Partition, linked *metadata.LinkedTopic) (PartitionStatus, bool) {
	s.mu.Lock()
	r := s.mu.running[linked.Link]
	s.mu.Unlock()
	p, ok := s.partitionStatus(topic, m, linked.State)
	if ok && r != nil {
		r.describe(topic.TopicPartition(m.Index), linked.State, &p, 0)
	}
	return p, ok
}

func (s *Service) partitionStatus(topic *metadata.Topic, m *metadata.Partition, state metadata.LinkState) (status PartitionStatus, ok bool) {
	p := s.leading(topic.TopicPartition(m.Index), m.LeaderEpoch)
	if p == nil {
		return status, false
	}
	b, err := p.Snapshot(m.LeaderEpoch)
	if err != nil {
		return status, false
	}
	status = PartitionStatus{
		Topic: topic.Name, Index: m.Index, LeaderEpoch: m.LeaderEpoch,
		Start: b.LogStart, LastStable: b.LastStable, HighWatermark: b.HighWatermark, End: b.LogEnd, HighestProducer: kafka.NoProducerID,
		SourceStart: kafka.NoOffset, SourceStable: kafka.NoOffset, SourceEnd: kafka.NoOffset,
	}
	if state == metadata.LinkSealed {
		producers, err := p.Producers()
		if err != nil {
			return status, false
		}
		for _, producer := range producers {
			status.HighestProducer = max(status.HighestProducer, producer.ID)
			if at := producer.TransactionStart; at != kafka.NoOffset {
				status.LastStable = min(status.LastStable, at)
			}
		}
	}
	return status, true
}

// describe adds the fetcher's state to status, or the reason why the fetcher has never run.
func (r *running) describe(id kafka.TopicPartition, state metadata.LinkState, status *PartitionStatus, usual float64) {
	r.fetcher.describe(id, status, usual)
	r.mu.Lock()
	defer r.mu.Unlock()
	if why := r.failed[connecting]; why != "" && state.Fetches() {
		status.Waits = why
	}
}

// describe adds the fetcher's state to status. usual is the average bytes per offset in other
// partitions.
func (f *fetcher) describe(id kafka.TopicPartition, status *PartitionStatus, usual float64) {
	f.mu.Lock()
	defer f.mu.Unlock()
	p := f.mu.partitions[id]
	if p == nil || p.epoch != status.LeaderEpoch {
		return
	}
	status.SourceStart, status.SourceStable, status.SourceEnd = p.sourceStart, p.sourceStable, p.sourceEnd
	status.Fetching = p.fetchState != nil && p.fetchState.last == nil && p.sourceEnd != kafka.NoOffset
	status.LastTimestamp, status.Converted, status.Waits = max(0, p.lastTimestamp), p.converted, p.waits
	if synced := p.syncedLocked(); !synced.IsZero() {
		status.Synced = synced.UnixMilli()
	}
	status.LagBytes = int64(float64(status.Lag()) * p.offsetBytes(usual))
}

// Find returns the link of a name, after a barrier if this node does not know the link.
func (s *Service) Find(ctx context.Context, name string) (*metadata.Link, error) {
	if s.o.Store.Image().Link(name) == nil {
		ctx, cancel := context.WithTimeout(ctx, nodeMax)
		defer cancel()
		_ = s.o.Store.Barrier(ctx) // without a controller, this node's image has to do
	}
	if l := s.o.Store.Image().Link(name); l != nil {
		return l, nil
	}
	return nil, kafka.ErrResourceNotFound.With("there is no link %q; `chronik link list` shows all links", name)
}

// Status asks all live nodes about a link.
func (s *Service) Status(ctx context.Context, link string) (*Status, error) {
	l, err := s.Find(ctx, link)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, nodeMax)
	defer cancel()
	img := s.o.Store.Image()
	status := &Status{Image: img, Link: l, Bytes: map[kafka.BrokerID]int64{}, Speeds: map[kafka.BrokerID]Speed{}, Partitions: map[Name]PartitionStatus{}}
	status.Notes = nextSteps(img, link)
	var mu sync.Mutex
	var asked sync.WaitGroup
	for b := range img.Brokers() {
		if b.Fenced {
			continue
		}
		asked.Go(func() {
			n := s.ask(ctx, b.ID, link)
			mu.Lock()
			defer mu.Unlock()
			status.Bytes[b.ID], status.Speeds[b.ID], status.Problems = n.Bytes, n.Speed, append(status.Problems, n.Problems...)
			status.Notes = append(status.Notes, n.Notes...)
			for _, p := range n.Partitions {
				if topic := img.Topic(p.Topic); topic != nil {
					if m := topic.Partitions.At(p.Index); m != nil && m.LeaderEpoch == p.LeaderEpoch {
						status.Partitions[Name{p.Topic, p.Index}] = p
					}
				}
			}
		})
	}
	asked.Wait()
	slices.SortFunc(status.Problems, strings.Compare)
	return status, nil
}

// nextSteps returns advice for topics in states that only an operator's command can end, since that
// command may have been interrupted.
func nextSteps(img *metadata.Image, link string) (notes []string) {
	const cutover = "; unless `chronik link cutover` still runs, repeat it, or take it back with --cancel"
	named := tally{}
	for topic, t := range img.LinkedTopics(link) {
		switch t.State {
		case metadata.LinkDraining:
			named.add("draining: a cutover has begun, and the source may be fenced"+cutover, topic.Name)
		case metadata.LinkSealed:
			named.add("sealed: nothing is copied, clients cannot write here, and the source may be fenced"+cutover, topic.Name)
		case metadata.LinkReturning:
			named.add("returning: clients cannot write here, and the source may lack records; "+
				"unless `chronik link back` still runs, repeat it, or take it back with --cancel", topic.Name)
		case metadata.LinkReturned:
			named.add("returned: clients write at the source, and nothing is copied; "+migrateAgain("TOPIC"), topic.Name)
		}
	}
	for _, what := range slices.Sorted(maps.Keys(named)) {
		state, why, _ := strings.Cut(what, ": ")
		notes = append(notes, fmt.Sprintf("%s (%s): %s", state, someOf(named[what]), why))
	}
	return notes
}

func migrateAgain(topic string) string {
	return fmt.Sprintf("to migrate again, run `chronik topic delete %s` here, then `chronik link update --unexclude %[1]s`", topic)
}

func (s *Service) ask(ctx context.Context, node kafka.BrokerID, link string) *NodeStatus {
	if node == s.o.NodeID {
		return s.Local(link)
	}
	err := error(kafka.ErrBrokerNotAvailable)
	if s.o.Peers != nil {
		var n *NodeStatus
		if n, err = statusRPC.Call(ctx, s.o.Peers, node, &statusRequest{link}); err == nil {
			return n
		}
	}
	return &NodeStatus{Problems: []string{fmt.Sprintf("cannot get the status of node %d: %v", node, err)}}
}
