package controller

import (
	"bytes"
	"context"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller/transport"
	"chronik/internal/cluster/metadata"
)

// eventually waits until a condition is true.
func (f *fleet) eventually(what string, within time.Duration, condition func() bool) {
	f.t.Helper()
	for end := time.Now().Add(within); !condition(); time.Sleep(10 * time.Millisecond) {
		if time.Now().After(end) {
			f.t.Fatalf("seed %d: waited %v for %s\n%s", f.seed, within, what, f.state())
		}
	}
}

func (f *fleet) state() string {
	var b bytes.Buffer
	for _, m := range f.machines {
		fmt.Fprintf(&b, "node %d: ", m.id)
		if m.p == nil {
			fmt.Fprintln(&b, "off")
			continue
		}
		m.p.mu.Lock()
		fmt.Fprintf(&b, "registered %v, error %v, fatal %v", m.p.ready, m.p.err, m.p.fatal)
		c := m.p.c
		m.p.mu.Unlock()
		if c != nil {
			img := c.Image()
			fmt.Fprintf(&b, ", controller %d, offset %d, cluster %s, voters %v", c.Controller(), img.Offset(), img.ClusterID(), ids(img.Voters()))
			for broker := range img.Brokers() {
				fmt.Fprintf(&b, ", %d fenced %v", broker.ID, broker.Fenced)
			}
		}
		fmt.Fprintln(&b)
	}
	return b.String()
}

func ids(voters []metadata.Voter) []kafka.BrokerID {
	var list []kafka.BrokerID
	for _, v := range voters {
		list = append(list, v.ID)
	}
	return list
}

// formed waits until all machines are registered in one cluster.
func (f *fleet) formed() {
	f.t.Helper()
	f.eventually("all nodes live in the cluster", time.Minute, func() bool {
		for _, m := range f.machines {
			if !m.registered() {
				return false
			}
			if b := m.controller().Image().Broker(m.id); b == nil || b.Fenced {
				return false
			}
		}
		return true
	})
	f.oneCluster()
}

func (f *fleet) oneCluster() {
	f.t.Helper()
	f.mu.Lock()
	defer f.mu.Unlock()
	if len(f.clusters) > 1 {
		f.t.Fatalf("seed %d: %d clusters formed: %v", f.seed, len(f.clusters), f.clusters)
	}
}

// converged waits until all nodes have equal images.
func (f *fleet) converged() {
	f.t.Helper()
	f.eventually("equal offsets", time.Minute, func() bool {
		var first *metadata.Image
		for _, m := range f.machines {
			c := m.controller()
			if c == nil {
				return false
			}
			img := c.Image()
			if first == nil {
				first = img
			}
			if img.Offset() != first.Offset() {
				return false
			}
			if !bytes.Equal(img.EncodeSnapshot(), first.EncodeSnapshot()) {
				f.t.Fatalf("seed %d: images at offset %d differ", f.seed, img.Offset())
			}
		}
		return true
	})
}

// create creates a topic through a machine.
func (m *machine) create(name string, within time.Duration) error {
	ctx, cancel := context.WithTimeout(context.Background(), within)
	defer cancel()
	return m.controller().CreateTopics(ctx, []metadata.CreateTopic{{Name: name, Partitions: 1, ReplicationFactor: 1}}, false)[0].Err
}

// leader waits for a leader and returns it.
func (f *fleet) leader() *machine {
	f.t.Helper()
	var leader *machine
	f.eventually("a leader", time.Minute, func() bool {
		for _, m := range f.machines {
			if c := m.controller(); c != nil && c.Controller() == m.id && !f.net.cut[m.id] {
				leader = m
				return true
			}
		}
		return false
	})
	return leader
}

// leads makes the machine the leader.
func (f *fleet) leads(m *machine) {
	f.t.Helper()
	f.eventually("the chosen leader", time.Minute, func() bool {
		all := true
		for _, o := range f.machines {
			if c := o.controller(); c != nil && o.p != nil && c.Controller() != m.id {
				all = false
			}
		}
		if !all {
			c := f.leader().controller()
			c.inbox.Post(func() { c.loop.node.TransferLeader(transport.RaftID(m.p.directory)) })
			time.Sleep(100 * time.Millisecond)
		}
		return all
	})
}
