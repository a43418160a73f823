package sim

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
)

// firstChanges begin the runs of TestProtection in turn.
var firstChanges = []func(*protection, *guardedTopic){
	(*protection).loseOnlyReplica, (*protection).tierAndBack, (*protection).loseLastInSync,
}

// changes are what the operator draws from afterwards.
var changes = []func(*protection, *guardedTopic){
	(*protection).switchTiering, (*protection).switchTiering, (*protection).switchTiering,
	(*protection).switchBackup, (*protection).switchPolicy, (*protection).expireBriefly,
	(*protection).deleteOldest, (*protection).moveReplicas, (*protection).flush, (*protection).flush,
	(*protection).loseOnlyReplica, (*protection).loseLastInSync, (*protection).crashNode,
	(*protection).tierWithoutStandby, (*protection).outlastPacks,
}

// tierAndBack turns tiered storage off once the standby reads the older records from the bucket.
func (p *protection) tierAndBack(t *guardedTopic) {
	p.alter(t.ledger, map[string]string{metadata.RemoteStorageKey: "true"})
	p.flush(t)
	time.Sleep(10 * time.Second)
	p.write(t)
	p.checkStandby()
	p.switchTiering(t)
	time.Sleep(between(p.rng, 0, 20*time.Second))
}

func (p *protection) switchTiering(t *guardedTopic) {
	if !t.tiered() {
		p.alter(t.ledger, map[string]string{
			metadata.RemoteStorageKey: "true", policyKey: "delete", "local.retention.ms": p.anyOf("1000", "-2", "-2"),
		})
		return
	}
	p.alter(t.ledger, map[string]string{metadata.RemoteStorageKey: "false", "remote.log.delete.on.disable": "true"})
}

// tierWithoutStandby changes the tiering while a node of the standby is down.
func (p *protection) tierWithoutStandby(t *guardedTopic) {
	n := p.standby.nodes[p.rng.IntN(len(p.standby.nodes))]
	n.crash(p.rng, true)
	p.switchTiering(t)
	p.write(t)
	time.Sleep(between(p.rng, 0, 20*time.Second))
	n.start()
	p.standby.converge("after the standby's crash")
}

func (p *protection) switchBackup(t *guardedTopic) {
	on := t.config[metadata.TopicBackupKey] == "false"
	p.alter(t.ledger, map[string]string{metadata.TopicBackupKey: fmt.Sprint(on)})
}

func (p *protection) switchPolicy(t *guardedTopic) {
	if !t.tiered() {
		p.alter(t.ledger, map[string]string{policyKey: p.anyOf("delete", "compact", "compact,delete")})
	}
}

func (p *protection) expireBriefly(t *guardedTopic) {
	p.alter(t.ledger, map[string]string{retentionKey: "10000", "local.retention.ms": "-2"})
	time.Sleep(between(p.rng, 0, 8*time.Second))
	p.alter(t.ledger, map[string]string{retentionKey: unlimited})
	for i := range t.partitions {
		t.partitions[i].expired = t.partitions[i].end()
	}
	time.Sleep(10 * time.Second) // the standby has the old setting for a moment longer
}

func (p *protection) deleteOldest(t *guardedTopic) {
	index := p.rng.IntN(guardedPartitions)
	l := &t.partitions[index]
	below := p.rng.Int64N(l.end() + 1)
	what := fmt.Sprintf("delete the records of %s/%d below %d", t.name, index, below)
	if p.command(what, func(ctx context.Context, admin *kadm.Client) error {
		offset := kadm.Offset{Topic: t.name, Partition: int32(index), At: below}
		results, err := admin.DeleteRecords(ctx, kadm.OffsetsList{offset}.Offsets())
		return errors.Join(err, results.Error())
	}) {
		l.start = max(l.start, below)
		p.written = time.Now()
	}
}

func (p *protection) moveReplicas(t *guardedTopic) {
	p.place(t, p.rng.IntN(guardedPartitions), 1+p.rng.IntN(3))
}

// place moves a partition to some nodes, and returns them.
func (p *protection) place(t *guardedTopic, index, replicas int) []*node {
	nodes := lists.Map(p.rng.Perm(len(p.nodes))[:replicas], func(i int) *node { return p.nodes[i] })
	p.assign(t, index, lists.Map(nodes, func(n *node) int32 { return int32(n.id) }))
	return nodes
}

func (p *protection) assign(t *guardedTopic, index int, brokers []int32) {
	what := fmt.Sprintf("move %s/%d to %v", t.name, index, brokers)
	p.must(what, func(ctx context.Context, admin *kadm.Client) error {
		request := kadm.AlterPartitionAssignmentsReq{t.name: {int32(index): brokers}}
		results, err := admin.AlterPartitionAssignments(ctx, request)
		return errors.Join(err, results.Error())
	})
	p.converge("after the move")
}

func (p *protection) flush(t *guardedTopic) {
	if t.backedUp() {
		p.command("flush "+t.name, func(ctx context.Context, _ *kadm.Client) error {
			return p.nodes[0].running().broker.Parts().Uploads.FlushTopic(ctx, p.newest().Topic(t.name))
		})
	}
}

func (p *protection) crashNode(*guardedTopic) {
	c := []*cluster{p.cluster, p.standby}[p.rng.IntN(2)]
	f := fault{node: 1 + p.rng.IntN(len(c.nodes)), lasts: between(p.rng, 0, 5*time.Second)}
	f.kind = []faultKind{faultKill, faultPower, faultTerminate, faultKillAll}[p.rng.IntN(4)]
	p.trace.note("nemesis: %s n%d of cluster %d for %v", f.kind, f.node, c.site, f.lasts)
	(&nemesis{cluster: c}).inject(f, p.rng)
	c.converge("after the crash")
}

// outlastPacks waits until the packs with uploaded records are deleted. That takes longer than all
// the rest, so only a tenth of the seeds do it.
func (p *protection) outlastPacks(t *guardedTopic) {
	if p.plan.seed%10 == 0 {
		p.flush(t)
		time.Sleep(16 * time.Minute)
	}
}

// loseOnlyReplica replaces the disk with a partition's only replica.
func (p *protection) loseOnlyReplica(t *guardedTopic) { p.loseDisk(t, 1) }

// loseLastInSync replaces the disk of a leader whose follower has missed the last records.
func (p *protection) loseLastInSync(t *guardedTopic) { p.loseDisk(t, 2) }

func (p *protection) loseDisk(t *guardedTopic, replicas int) {
	if index, elected := p.electUncleanly(t, replicas, func() {}); elected {
		p.noteElection(t, index)
	}
}

// electUncleanly lets a partition lose its last records. It calls written once the bucket has them.
func (p *protection) electUncleanly(t *guardedTopic, replicas int, written func()) (index int, elected bool) {
	index = p.rng.IntN(guardedPartitions)
	for _, other := range p.logs { // all others survive
		for i := range other.partitions {
			if len(p.newest().Topic(other.name).Partitions.At(int32(i)).Replicas) < 3 {
				p.assign(other, i, []int32{1, 2, 3})
			}
		}
	}
	nodes := p.place(t, index, replicas)
	for _, n := range nodes[1:] {
		n.crash(nil, false)
	}
	p.writeTo(t, index)
	if t.backedUp() && !p.awaitProtected([]*guardedTopic{t}) {
		return index, false
	}
	written()
	lost := p.isolateLast(t, index, nodes)
	p.trace.note("nemesis: n%d gets a new disk", lost.id)
	lost.replaceDisk()
	lost.start()
	p.must("elect uncleanly", func(ctx context.Context, admin *kadm.Client) error {
		if lost.image() == nil {
			return errors.New("the node with the new disk does not serve yet")
		}
		results, err := admin.ElectLeaders(ctx, kadm.ElectLiveReplica, kadm.TopicsSet{t.name: {int32(index): {}}})
		return errors.Join(err, results[t.name][int32(index)].Err)
	})
	return index, p.passing() && p.converge("after the election")
}

// isolateLast brings the other replica of a partition back, but keeps it out of the ISR by killing
// the leader first. It returns the leader once the rest of the cluster does without it.
func (p *protection) isolateLast(t *guardedTopic, index int, nodes []*node) *node {
	last := nodes[0]
	last.crash(nil, false)
	for _, n := range nodes[1:] {
		n.start()
	}
	alone := func(part *metadata.Partition) bool {
		return len(part.Replicas) == 3 && (part.Leader == kafka.NoLeader || len(part.ISR) < 2)
	}
	if !within(convergeLimit, 200*time.Millisecond, func() bool {
		for topic, part := range p.newest().Partitions() {
			hosts := slices.Contains(part.ISR, kafka.BrokerID(last.id))
			if topic.Name == t.name && int(part.Index) == index {
				hosts = part.Leader != kafka.NoLeader
			}
			if hosts || alone(part) {
				return false
			}
		}
		return true
	}) {
		p.fail("invariant 23: the cluster does not go on without n%d", last.id)
	}
	return last
}

// noteElection takes the records that the partition has lost out of the ledger. They must be in a
// restored topic, before and after their offsets are used again.
func (p *protection) noteElection(t *guardedTopic, index int) {
	l := &t.partitions[index]
	before := *l
	now := p.read(p.cluster, t.name)
	if now == nil {
		return
	}
	l.records = lists.Filter(l.records, func(r guardedRecord) bool { return r.offset < now[index].end })
	l.start = min(l.start, now[index].start)
	l.expired = min(l.expired, now[index].end)
	p.trace.note("the election has left the offsets %d to %d", now[index].start, now[index].end)
	p.written = time.Now()
	t.cutOff, t.elected[index] = nil, true
	if t.backedUp() && len(l.records) < len(before.records) && before.end() > max(before.start, before.expired) {
		t.cutOff, t.cutIndex = &before, index
	}
	if p.rng.IntN(3) == 0 {
		p.checkCutOff(p.cluster, t)
	}
	p.writeTo(t, index)
	if p.rng.IntN(2) == 0 {
		p.flush(t)
	}
	time.Sleep(between(p.rng, 0, 15*time.Second))
	p.checkCutOff(p.cluster, t)
	if p.rng.IntN(2) == 0 {
		p.purgeCutOffs(t, index)
	}
}
