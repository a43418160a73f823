package sim

import (
	"bytes"
	"fmt"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
)

// contested is the partition that gets records with acks=1.
var contested = partition{looseTopic, 0}

// leaderAcks has the first acknowledgement with acks=1 of each leader epoch.
type leaderAcks struct {
	mu     sync.Mutex
	firsts []leaderAck
}

type leaderAck struct {
	node  int
	epoch kafka.LeaderEpoch
	at    time.Time
}

// probeLeaderAcks starts a probe with acks=1, and a witness at each replica.
func (l *liveness) probeLeaderAcks() {
	c := l.newLoyalClient(fmt.Sprint("produce with acks=1 to ", contested))
	l.startProbe(c, 3*producePause, func() error {
		_, err := c.store(produceRequest(contested, 1, noProducer.batch(0, "probe")))
		return err
	})
	for _, id := range l.newest().Topic(contested.topic).Partitions.At(contested.number).Replicas {
		c := l.newLoyalClient(fmt.Sprint("witness of n", id))
		l.running.Go(func() { l.witness(c, l.nodes[id-1]) })
	}
}

// copiesMax is how often a node may store a record that it refuses. An append can be under way each
// time that the node loses its lease.
const copiesMax = 3

// witness writes to one node with acks=1 whenever the node's own metadata name it as the leader. It
// repeats each record until it is acknowledged.
func (l *liveness) witness(c *loyalClient, n *node) {
	var number, refusals int
	for ; l.ctx.Err() == nil; l.sleep(producePause) {
		image := n.image()
		if image == nil || image.Topic(contested.topic).Partitions.At(contested.number).Leader != kafka.BrokerID(n.id) {
			continue
		}
		value := fmt.Sprintf("witness %d, record %d.", n.id, number)
		sent := time.Now()
		c.routes[contested] = n.id
		if _, err := sendOnce(c, contested, produceRequest(contested, 1, noProducer.batch(0, value)), produceCode); err == nil {
			if !l.checkSoleLeader(n, sent) {
				return
			}
			number++
			refusals = 0
			continue
		}
		refusals++
		if refusals%(copiesMax+1) != 0 {
			continue
		}
		if copies := n.copiesOf(value); copies > copiesMax {
			l.fail("refused records: n%d has refused a record with acks=1 %d times, and stored it %d times", n.id, refusals, copies)
			return
		}
	}
}

// checkSoleLeader is called when a node has acknowledged a record. No successor of the node may
// have acknowledged one before this one was sent.
func (l *liveness) checkSoleLeader(n *node, sent time.Time) bool {
	image := n.image()
	if image == nil {
		return true
	}
	ack := leaderAck{node: n.id, at: time.Now()}
	for _, change := range image.Topic(contested.topic).Partitions.At(contested.number).History {
		if change.Leader == kafka.BrokerID(n.id) {
			ack.epoch = change.LeaderEpoch
		}
	}
	acks := &l.leaderAcks
	acks.mu.Lock()
	defer acks.mu.Unlock()
	for _, other := range acks.firsts {
		if other.epoch > ack.epoch && other.at.Before(sent) {
			l.fail("two leaders: n%d acknowledged a record with acks=1 in leader epoch %d that was sent %v after n%d had acknowledged one in epoch %d",
				n.id, ack.epoch, sent.Sub(other.at), other.node, other.epoch)
			return false
		}
	}
	if !slices.ContainsFunc(acks.firsts, func(other leaderAck) bool { return other.epoch == ack.epoch }) {
		acks.firsts = append(acks.firsts, ack)
	}
	return true
}

// copiesOf counts a value in the node's segments. No client can see what a former leader stores.
func (n *node) copiesOf(value string) (copies int) {
	defer n.lock()()
	for _, file := range segmentsOn(n.disk) {
		if data, err := vfs.ReadFile(n.disk, file); err == nil { // it may have been deleted since
			copies += bytes.Count(data, []byte(value))
		}
	}
	return copies
}
