package controller

import (
	"context"
	"fmt"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/service"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/membership"
	"chronik/internal/cluster/metadata"
)

// agentFleet is a fleet whose processes run lifecycle agents, with a check for partitions with two
// leaders.
type agentFleet struct {
	*fleet
	lease    time.Duration
	interval time.Duration

	mu      sync.Mutex
	agents  map[kafka.BrokerID]*membership.Agent
	open    map[kafka.BrokerID]*Controller // of live processes
	syncAge map[kafka.BrokerID]time.Duration
	damaged map[kafka.BrokerID][]kafka.TopicPartition
	fatal   map[kafka.BrokerID]error
	slowly  map[kafka.BrokerID]float64 // speed of a broker's clock; 1 by default
}

func newAgentFleet(t testing.TB, seed uint64, size int, lease time.Duration) *agentFleet {
	l := &agentFleet{fleet: newFleet(t, seed, size), lease: lease, interval: lease / 4, agents: map[kafka.BrokerID]*membership.Agent{},
		open:    map[kafka.BrokerID]*Controller{},
		syncAge: map[kafka.BrokerID]time.Duration{}, damaged: map[kafka.BrokerID][]kafka.TopicPartition{},
		fatal: map[kafka.BrokerID]error{}, slowly: map[kafka.BrokerID]float64{}}
	l.liveness.Lease = lease
	l.fleet.serve = l.serve
	return l
}

// withAgents runs a test on machines that have formed a cluster, with a fake clock; setup may be
// nil.
func withAgents(t *testing.T, seed uint64, size int, lease time.Duration, setup func(*agentFleet), test func(t *testing.T, l *agentFleet)) {
	t.Helper()
	bubble(t, func(t *testing.T) {
		l := newAgentFleet(t, seed, size, lease)
		defer l.close()
		if setup != nil {
			setup(l)
		}
		l.startAll()
		l.formed()
		test(t, l)
	})
}

// driftingClock runs faster or slower than real time.
type driftingClock struct {
	clock.System
	base  time.Time
	speed float64
}

func (c driftingClock) Now() time.Time {
	return c.base.Add(time.Duration(float64(time.Since(c.base)) * c.speed))
}

func (l *agentFleet) serve(p *process, c *Controller, directory [16]byte) error {
	id := p.m.id
	o := membership.Options{Controller: c, Lease: l.lease, Interval: l.interval,
		Registration: metadata.RegisterBroker{ID: id, Incarnation: p.incarnate, Directory: directory, ClusterAddress: p.m.address},
		Disk:         func() vfs.Progress { l.mu.Lock(); defer l.mu.Unlock(); return vfs.Progress{Stall: l.syncAge[id]} },
		Damaged:      func() []kafka.TopicPartition { l.mu.Lock(); defer l.mu.Unlock(); return l.damaged[id] },
		Fatal:        func(err error) { l.mu.Lock(); defer l.mu.Unlock(); l.fatal[id] = err },
	}
	l.mu.Lock()
	if speed, ok := l.slowly[id]; ok {
		o.Clock = driftingClock{base: time.Now(), speed: speed}
	}
	l.mu.Unlock()
	a := membership.New(o)
	if err := a.Register(p.ctx); err != nil {
		if p.ctx.Err() != nil {
			return nil
		}
		return err
	}
	if err := p.m.setIdentity(directory, c.Image().ClusterID()); err != nil {
		return err
	}
	defer service.Start(p.ctx, a.Run)()
	p.mu.Lock()
	p.epoch, p.ready = a.BrokerEpoch(), true
	p.mu.Unlock()
	l.mu.Lock()
	l.agents[id], l.open[id] = a, c
	l.mu.Unlock()
	defer func() {
		l.mu.Lock()
		delete(l.open, id)
		l.mu.Unlock()
	}()
	if err := a.Ready(p.ctx); err != nil && p.ctx.Err() == nil {
		return err
	}
	<-p.ctx.Done()
	return nil
}

func (l *agentFleet) agent(m *machine) *membership.Agent {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.agents[m.id]
}

// controllerOf returns the controller of the broker's process, nil if it is dead or still starting.
func (l *agentFleet) controllerOf(id kafka.BrokerID) *Controller {
	l.mu.Lock()
	defer l.mu.Unlock()
	return l.open[id]
}

// topic creates a topic with replicas on all machines.
func (l *agentFleet) topic(name string, partitions, replicas int) {
	l.t.Helper()
	ctx, cancel := context.WithTimeout(context.Background(), 10*time.Second)
	defer cancel()
	r := l.machines[0].controller().CreateTopics(ctx, []metadata.CreateTopic{{Name: name, Partitions: int32(partitions),
		ReplicationFactor: int16(replicas)}}, false)
	if r[0].Err != nil {
		l.t.Fatal(r[0].Err)
	}
}

// leaders returns the machines that act as leader of a partition: they have a valid lease, and
// their image names them.
func (l *agentFleet) leaders(topic string, partition int32) (ids []kafka.BrokerID) {
	for _, m := range l.machines {
		c := l.controllerOf(m.id)
		if c == nil {
			continue
		}
		a := l.agent(m)
		t := c.Image().Topic(topic)
		if a == nil || t == nil || !a.LeaseValid() {
			continue
		}
		if p := t.Partitions.At(partition); p != nil && p.Leader == m.id {
			ids = append(ids, m.id)
		}
	}
	return ids
}

// watch checks every millisecond for partitions with two leaders, and returns what it found.
func (l *agentFleet) watch(topic string, partitions int) (stop func() (broken []string)) {
	done := make(chan struct{})
	var ended sync.WaitGroup
	var broken []string
	ended.Go(func() {
		for {
			select {
			case <-done:
				return
			case <-time.After(time.Millisecond):
			}
			for p := range partitions {
				if ids := l.leaders(topic, int32(p)); len(ids) > 1 && len(broken) < 5 {
					broken = append(broken, fmt.Sprintf("%v: %s-%d is led by %v", time.Now().Format("05.000"), topic, p, ids))
				}
			}
		}
	})
	return func() []string {
		close(done)
		ended.Wait()
		return broken
	}
}

// readmit makes every leader propose all live replicas as in sync, repeatedly, as if they caught up
// at once.
func (l *agentFleet) readmit(topic string) (stop func()) {
	ctx, cancel := context.WithCancel(context.Background())
	var ended sync.WaitGroup
	for _, m := range l.machines {
		ended.Go(func() {
			for {
				select {
				case <-ctx.Done():
					return
				case <-time.After(150 * time.Millisecond):
				}
				l.propose(ctx, m, topic)
			}
		})
	}
	return func() {
		cancel()
		ended.Wait()
	}
}

func (l *agentFleet) propose(ctx context.Context, m *machine, topic string) {
	c, a := l.controllerOf(m.id), l.agent(m)
	if c == nil || a == nil || !a.LeaseValid() {
		return
	}
	img := c.Image()
	t := img.Topic(topic)
	if t == nil {
		return
	}
	for p := range t.Partitions.All() {
		cmd := metadata.UpdateISR{Partition: t.TopicPartition(p.Index), LeaderEpoch: p.LeaderEpoch, Base: p.PartitionEpoch}
		for _, id := range p.Replicas {
			if b := img.Broker(id); b != nil && !b.Fenced {
				cmd.ISR = append(cmd.ISR, metadata.ISRMember{Broker: id, Epoch: b.Epoch})
			}
		}
		if p.Leader == m.id && len(cmd.ISR) > len(p.ISR) {
			within, cancel := context.WithTimeout(ctx, 300*time.Millisecond)
			_, _ = c.UpdateISR(within, cmd)
			cancel()
		}
	}
}

// image returns the newest image of the running machines.
func (l *agentFleet) image() *metadata.Image {
	var newest *metadata.Image
	for _, m := range l.machines {
		if c := m.controller(); c != nil && (newest == nil || c.Image().Offset() > newest.Offset()) {
			newest = c.Image()
		}
	}
	return newest
}

// moved reports whether the broker is fenced and other brokers lead all partitions.
func (l *agentFleet) moved(id kafka.BrokerID, topic string) bool {
	img := l.image()
	if b := img.Broker(id); !b.Fenced {
		return false
	}
	for p := range img.Topic(topic).Partitions.All() {
		if p.Leader == id || p.Leader == kafka.NoLeader {
			return false
		}
	}
	return true
}

func bubble(t *testing.T, test func(t *testing.T)) {
	t.Helper()
	synctest.Test(t, test)
}

// TestAllAddressesChange: the nodes of a cluster that were added with cluster.join find each other
// again after all of them have got other addresses.
func TestAllAddressesChange(t *testing.T) {
	withAgents(t, 95, 1, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		first := l.machines[0]
		l.add(2, nil, first.address).start()
		l.add(3, nil, first.address).start()
		l.formed()
		l.eventually("three voters", time.Minute, func() bool { return len(l.image().Voters()) == 3 })
		l.converged()
		for _, m := range l.machines {
			m.kill(nil)
		}
		for _, m := range l.machines {
			m.address = fmt.Sprintf("moved%d:9291", m.id)
			if m.voters = nil; m != first {
				m.join = "moved1:9291" // what the configured name stands for now
			}
			m.start()
		}
		l.formed()
		l.converged()
	})
}
