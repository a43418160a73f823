package controller

import (
	"context"
	"errors"
	"slices"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// TestControlledShutdown: when Shutdown returns, all live brokers have applied that others lead,
// except for partitions without another replica.
func TestControlledShutdown(t *testing.T) {
	for i := range 3 { // the controller first
		withAgents(t, 11, 3, 2*time.Second, func(l *agentFleet) { l.net.delay = 30 * time.Millisecond }, func(t *testing.T, l *agentFleet) {
			l.topic("t", 9, 3)
			l.topic("alone", 3, 1)
			m := l.machines[(int(l.leader().id)+i)%3]
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			began := time.Now()
			if err := l.agent(m).Shutdown(ctx); err != nil {
				t.Fatal(err)
			}
			if took := time.Since(began); took > 1500*time.Millisecond {
				t.Errorf("the shutdown took %v", took)
			}
			for _, other := range l.machines {
				img := other.controller().Image()
				for p := range img.Topic("t").Partitions.All() {
					if p.Leader == m.id || p.Leader == kafka.NoLeader || slices.Contains(p.ISR, m.id) {
						t.Errorf("on node %d, t-%d: %+v", other.id, p.Index, p)
					}
				}
				for p := range img.Topic("alone").Partitions.All() {
					if p.Leader == kafka.NoLeader {
						t.Errorf("on node %d, alone-%d has no leader before its broker has stopped", other.id, p.Index)
					}
				}
			}
			if !l.agent(m).LeaseValid() {
				t.Error("the broker lost its lease while it leads partitions without another replica")
			}
			if err := m.stop(); err != nil {
				t.Error(err)
			}
			l.eventually("the fence", time.Second, func() bool { return l.image().Broker(m.id).Fenced })
			m.start()
			l.formed()
			if b := l.image().Broker(m.id); b.InControlledShutdown {
				t.Error("the next process is still in controlled shutdown")
			}
		})
	}
}

// TestSlowDisk: a broker with a slow disk leads no partitions and not the cluster, until its disk
// has been fast for a while.
func TestSlowDisk(t *testing.T) {
	withAgents(t, 13, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 6, 3)
		slow := l.leader()
		set := func(age time.Duration) {
			l.mu.Lock()
			l.syncAge[slow.id] = age
			l.mu.Unlock()
			l.agent(slow).Changed()
		}
		set(3 * time.Second)
		l.eventually("leaders on other brokers", 5*time.Second, func() bool {
			img := l.image()
			for p := range img.Topic("t").Partitions.All() {
				if p.Leader == slow.id || slices.Contains(p.ISR, slow.id) {
					return false
				}
			}
			return img.Broker(slow.id).Demoted && l.leader() != slow
		})
		if !l.agent(slow).LeaseValid() {
			t.Error("the slow broker lost its lease")
		}
		set(0)
		began := time.Now()
		l.eventually("the recovery of the disk", 20*time.Second, func() bool { return !l.image().Broker(slow.id).Demoted })
		if took := time.Since(began); took < 10*time.Second || took > 12*time.Second {
			t.Errorf("the broker recovered after %v", took)
		}
		for b := range l.image().Brokers() {
			if b.Fenced {
				t.Errorf("%+v", b)
			}
		}
	})
}

// TestDamagedReplica: a broker with a damaged replica loses its leadership and leaves the in-sync
// set, until the replica is repaired.
func TestDamagedReplica(t *testing.T) {
	withAgents(t, 17, 3, 2*time.Second, nil, func(t *testing.T, l *agentFleet) {
		l.topic("t", 1, 3)
		topic := l.image().Topic("t")
		id := topic.Partitions.At(0).Leader
		m := l.machines[id-1]
		damage := func(list ...kafka.TopicPartition) {
			l.mu.Lock()
			l.damaged[id] = list
			l.mu.Unlock()
			l.agent(m).Changed()
		}
		damage(topic.TopicPartition(0))
		l.eventually("another leader", time.Second, func() bool {
			p := l.image().Partition(topic.TopicPartition(0))
			return p.Leader != id && p.Leader != kafka.NoLeader && len(p.ISR) == 2
		})
		admit := func() error {
			p := l.image().Partition(topic.TopicPartition(0))
			cmd := metadata.UpdateISR{Partition: topic.TopicPartition(0), LeaderEpoch: p.LeaderEpoch, Base: p.PartitionEpoch}
			for b := range l.image().Brokers() {
				cmd.ISR = append(cmd.ISR, metadata.ISRMember{Broker: b.ID, Epoch: b.Epoch})
			}
			ctx, cancel := context.WithTimeout(context.Background(), 5*time.Second)
			defer cancel()
			_, err := l.machines[p.Leader-1].controller().UpdateISR(ctx, cmd)
			return err
		}
		if err := admit(); !errors.Is(err, kafka.ErrIneligibleReplica) {
			t.Fatal(err)
		}
		damage()
		time.Sleep(100 * time.Millisecond)
		if err := admit(); err != nil {
			t.Fatal(err)
		}
	})
}
