package health

import (
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// The metadata show a partition as healthy while its leader and ISR stay the same. With one or two
// nodes, or with one replica, they do so whatever the disk does. Only the node knows that it cannot
// write.

// Fitness is what other nodes need to know about a node's writes. Nodes send it as JSON.
type Fitness struct {
	// KeepsUp means that it is demoted, but its replicas can join the ISR within moments.
	KeepsUp bool `json:"keeps_up"`
	// Unwritable is the result of [Vitals.Unwritable].
	Unwritable string `json:"unwritable,omitempty"`
	// Stalled is the result of [Vitals.Stalled].
	Stalled string `json:"stalled,omitempty"`
	// Refuses is the result of [Vitals.RefusesConnections].
	Refuses string `json:"refuses,omitempty"`
	// Apart are the other voters with which it lacks a connection in either direction.
	Apart []kafka.BrokerID `json:"apart,omitempty"`
}

// starvedDelay is the wait for a processor that explains why a few calls of the disk take a second.
const starvedDelay = 50 * time.Millisecond

// Starved reports whether the node is so short of CPU that its disk would seem slow. CPUShort
// then takes the place of DiskSlow.
func (v Vitals) Starved() bool { return !v.Hung() && v.Usage.CPUDelay >= starvedDelay }

func (v Vitals) hungForCertain() bool { return v.Disk.Stall >= metadata.StallCertain }

// Unwritable says why writes to the node fail or hang; "" if they do not. It names no topics.
func (v Vitals) Unwritable(img *metadata.Image, id kafka.BrokerID) string {
	switch {
	case v.Failure.Fault != metadata.NoFault:
		return v.Failure.Text
	case v.hungForCertain():
		return v.stall()
	case v.DiskFull:
		return "its disk is full, or about to be"
	}
	failing := 0
	for _, f := range v.WriteFailures {
		if commitsNeed(img.Partition(f.Partition), id) {
			failing++
		}
	}
	if failing == 0 {
		return ""
	}
	return fmt.Sprintf("writes to %s fail", human.Count(failing, "partition"))
}

// Stalled says what the stalled partitions wait for; "" if there are none. It names no topics.
func (v Vitals) Stalled() string {
	if len(v.Stalls) == 0 {
		return ""
	}
	return fmt.Sprintf("commits stall in %s, %s", human.Count(len(v.Stalls), "partition"), v.Stalls[0].Waiting)
}

// checkWrites adds the problems of writes that fail.
func (v Vitals) checkWrites(b *Builder, img *metadata.Image) {
	switch v.Failure.Fault {
	case metadata.FaultDiskFailed:
		b.Add(Finding{Kind: &diskFailed, Why: v.Failure.Text})
	case metadata.FaultOpenFiles:
		b.Add(Finding{Kind: &noFiles, Why: v.Failure.Text})
	}
	for _, f := range v.WriteFailures {
		p := img.Partition(f.Partition)
		if p == nil {
			continue
		}
		finding := Finding{Kind: &copiesFail, Topic: img.TopicByID(f.Partition.Topic).Name, Partition: p.Index, Since: f.Since, Why: f.Cause.Error()}
		if commitsNeed(p, b.node) {
			finding.Kind = &writesFail
		}
		b.Add(finding)
	}
	for _, s := range v.Stalls {
		if topic := img.TopicByID(s.Partition.Topic); topic != nil {
			b.Add(Finding{Kind: &commitsStall, Topic: topic.Name, Partition: s.Partition.Partition, Since: s.Since, AtLeast: true, Why: s.Waiting})
		}
	}
}

// commitsNeed reports whether acks=all waits for the broker's replica. p may be nil.
func commitsNeed(p *metadata.Partition, id kafka.BrokerID) bool {
	return p != nil && slices.Contains(p.ISR, id)
}

// needed reports whether the commits of any partition wait for the broker.
func needed(img *metadata.Image, id kafka.BrokerID) bool {
	for _, p := range img.Partitions() {
		if commitsNeed(p, id) {
			return true
		}
	}
	return false
}
