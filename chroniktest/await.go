package chroniktest

import (
	"errors"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// patience limits each wait. It is long, because tests run on busy machines.
const patience = 2 * time.Minute

var (
	errNoMajority  = errors.New("a majority of the nodes is down")
	errNoPartition = errors.New("there is no such partition")
	errUnapplied   = errors.New("apply.file cannot be applied; the log of the nodes has the reason")
)

// await polls until all running nodes serve and check accepts them. It gives up at once if a start
// has failed, without a majority, and on errNoPartition and errUnapplied.
func (c *Cluster) await(check func(running []*process) error) error {
	for began := time.Now(); ; {
		var running []*process
		var err error
		for _, n := range c.nodes {
			p := n.process.Load()
			if p == nil {
				continue
			}
			select {
			case <-p.started:
				if p.err != nil && !p.network.isDown() {
					return fmt.Errorf("start node %d: %w", n.id, p.err)
				}
				if p.err != nil {
					continue
				}
			default:
				err = fmt.Errorf("node %d is starting: %v", n.id, p.broker.Ready())
			}
			if !p.network.isDown() {
				running = append(running, p)
			}
		}
		if len(running) <= len(c.nodes)/2 {
			return errNoMajority
		}
		if err == nil {
			if err = check(running); err == nil || errors.Is(err, errNoPartition) || errors.Is(err, errUnapplied) {
				return err
			}
		}
		waited := time.Since(began)
		if waited > patience {
			return fmt.Errorf("after %v: %w", patience, err)
		}
		time.Sleep(min(200*time.Microsecond+waited/20, 20*time.Millisecond))
	}
}

// settled returns nil if each running node knows that all running nodes are live, and in sync in
// all their partitions that have a leader.
func settled(running []*process) error {
	for _, viewer := range running {
		img := viewer.broker.Image()
		for _, p := range running {
			id := p.id()
			b, own := img.Broker(id), p.broker.Image().Broker(id)
			if b == nil || own == nil || b.Epoch != own.Epoch || b.Fenced {
				return fmt.Errorf("node %d does not know that node %d is live", viewer.id(), id)
			}
			for topic, partition := range img.Partitions() {
				if partition.Leader != kafka.NoLeader && slices.Contains(partition.Replicas, id) && !slices.Contains(partition.ISR, id) {
					return fmt.Errorf("node %d is not in sync in topic %s", id, topic.Name)
				}
			}
		}
	}
	return nil
}

// applied returns nil if each running node has applied apply.file, or has none. A failure is final
// only on all nodes, because one node may fail for the changes of another.
func applied(running []*process) (err error) {
	failed := 0
	for _, p := range running {
		if why := p.broker.Applied(); why != nil {
			err = fmt.Errorf("node %d: %w", p.id(), why)
			if errors.Is(why, api.ErrFileFailed) {
				failed++
			}
		}
	}
	if failed == len(running) {
		return errUnapplied
	}
	return err
}

// knowTopics returns nil if each running node knows the topics.
func knowTopics(running []*process, topics []topic) error {
	for _, p := range running {
		for _, t := range topics {
			if p.broker.Image().Topic(t.name) == nil {
				return fmt.Errorf("node %d does not know topic %s", p.id(), t.name)
			}
		}
	}
	return nil
}

// leaderOf returns the running node that all running nodes know as the leader of a partition.
func leaderOf(running []*process, topic string, partition int) (*Node, error) {
	var leaders []kafka.BrokerID
	for _, p := range running {
		if t := p.broker.Image().Topic(topic); t != nil && partition >= 0 && partition == int(int32(partition)) {
			if found := t.Partitions.At(int32(partition)); found != nil {
				leaders = append(leaders, found.Leader)
			}
		}
	}
	if len(leaders) == 0 {
		return nil, errNoPartition
	}
	if len(leaders) == len(running) && slices.Min(leaders) == slices.Max(leaders) {
		for _, p := range running {
			if p.id() == leaders[0] {
				return p.node, nil
			}
		}
	}
	return nil, fmt.Errorf("the nodes name the leaders %v", leaders)
}
