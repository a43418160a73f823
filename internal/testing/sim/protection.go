package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/buckettest"
)

// protection is a run of TestProtection. One operator does everything in turn: it changes a topic
// (protection_changes.go), writes, and takes a status at its word (protection_check.go).
type protection struct {
	operator  // of the primary
	standby   *cluster
	directory string
	logs      []*guardedTopic
	written   time.Time // when the last record was acknowledged, deleted or lost
	rescues   int       // the clusters that were restored from a copy of the bucket
}

// guardedTopic is the ledger of a topic.
type guardedTopic struct {
	*ledger    // for its name and settings
	partitions [guardedPartitions]guardedLog
	// cutOff is the partition cutIndex before its last unclean election; nil unless the election
	// has cut off protected records.
	cutOff   *guardedLog
	cutIndex int
	elected  [guardedPartitions]bool // uncleanly, at any time
}

// guardedLog is the ledger of a partition.
type guardedLog struct {
	records []guardedRecord // acknowledged, ascending
	start   int64           // the records below it must be gone
	expired int64           // a setting may have deleted the records below it
}

type guardedRecord struct {
	offset     int64
	key, value string
}

const (
	guardedPartitions = 2
	protectionSteps   = 7
)

func (l *guardedLog) end() int64 {
	if len(l.records) == 0 {
		return 0
	}
	return l.records[len(l.records)-1].offset + 1
}

// RunProtection runs a seed in which an operator changes the tiering, backup, cleanup policy,
// retention and replicas of topics, while disks are lost and a standby follows. Whenever a status
// says "protected" or "missing 0", a restore from a copy of the bucket, or the standby, must have
// the records. It must be called in a bubble of testing/synctest.
func RunProtection(seed uint64) Report { return runProtection(seed, (*protection).run) }

func runProtection(seed uint64, run func(*protection)) Report {
	p := &protection{}
	p.rng = rand.New(rand.NewPCG(seed, 0x70726f))
	c := newCluster(protectionPlan(seed, 3))
	c.bucket.SetFaults(buckettest.Faults{DelayMax: 20 * time.Millisecond})
	p.workload = newWorkload(c)
	p.desk, _ = c.clientMachine()
	p.admin = c.clientOn(p.desk, "operator", kgo.ProducerLinger(0), kgo.RecordPartitioner(kgo.ManualPartitioner()))
	p.standby = c.another(protectionPlan(seed, 1+2*p.rng.IntN(2)), 1, clientsMax/2)
	run(p)
	p.cancel()
	p.admin.Close()
	for _, each := range []*cluster{c, p.standby} {
		each.killNodes() // lost records raise true alarms
		each.end()
	}
	measured := fmt.Sprintf("%d commands, %d restores", p.chores, p.rescues)
	return Report{Acked: int(p.acked.Load()), Measured: measured}.of(c, p.standby)
}

func protectionPlan(seed uint64, nodes int) *plan {
	return &plan{
		seed: seed, nodes: nodes, tiered: true, unhurried: true,
		syncTime: slices.Repeat([]time.Duration{time.Millisecond}, nodes),
		delayMin: 50 * time.Microsecond, delayMax: time.Millisecond,
		set: []string{
			"bucket=file:///bucket", "auto.create.topics.enable=false", "remote.log.manager.task.interval.ms=4000",
			"log.cleaner.backoff.ms=2000", "log.cleaner.min.cleanable.ratio=0.01",
			"log.retention.check.interval.ms=2000", "offsets.topic.num.partitions=1",
		},
	}
}

func (p *protection) passing() bool { return len(p.failures())+len(p.standby.failures()) == 0 }

func (p *protection) run() {
	if !p.begin() {
		return
	}
	firstChanges[p.plan.seed%uint64(len(firstChanges))](p, p.logs[0])
	for step := 0; step < protectionSteps && p.passing(); step++ {
		time.Sleep(between(p.rng, 0, 6*time.Second))
		switch choice := p.rng.IntN(4); {
		case choice == 0:
			p.checkRestore()
		case choice == 1 || step == 0:
			p.checkStandby()
		}
		t := p.logs[p.rng.IntN(len(p.logs))]
		if p.rng.IntN(3) > 0 && p.passing() {
			p.write(t)
		}
		if p.passing() {
			changes[p.rng.IntN(len(changes))](p, t)
		}
	}
	if p.passing() {
		p.checkPromotion()
	}
}

func (p *protection) begin() bool {
	p.startNodes()
	p.standby.startNodes()
	if !p.converge("at the start") || !p.standby.converge("the standby") {
		return false
	}
	p.directory = p.newest().ClusterID()
	p.setBrokerKey(p.cluster, metadata.KeepKey, "86400000")
	p.setBrokerKey(p.cluster, metadata.BackupKey, "true")
	p.setBrokerKey(p.cluster, "region.publish.interval.ms", "2000")
	for i := 0; i < 2 && p.passing(); i++ {
		p.createTopic(fmt.Sprint("guarded-", i))
	}
	if p.rng.IntN(2) == 0 && p.plan.seed > uint64(len(firstChanges)) {
		p.follow()
	}
	return p.passing()
}

// follow lets the standby begin, unless it has. One that begins late gets no tiered records on its
// disks.
func (p *protection) follow() {
	if p.passing() && p.standby.newest().Follows() == "" {
		p.setBrokerKey(p.standby, metadata.FollowsKey, p.directory)
	}
}

func (p *protection) createTopic(name string) {
	t := &guardedTopic{ledger: newLedger(name, map[string]string{
		policyKey: "delete", retentionKey: unlimited, "min.insync.replicas": "1",
		"segment.ms": p.anyOf("3000", "3600000"),
	})}
	keys := map[string]*string{}
	for key, value := range t.config {
		keys[key] = &value
	}
	replicas := int16(1 + p.rng.IntN(3))
	p.must("create "+name, func(ctx context.Context, admin *kadm.Client) error {
		_, err := admin.CreateTopic(ctx, guardedPartitions, replicas, keys, name)
		return err
	})
	p.logs = append(p.logs, t)
	p.write(t)
}

// must is like command for one that the cluster has no reason to refuse.
func (p *protection) must(what string, run func(context.Context, *kadm.Client) error) bool {
	if p.passing() && !p.command(what, run) {
		p.fail("invariant 23: the cluster refuses to %s", what)
	}
	return p.passing()
}

// write adds a few records to each partition. Half of them have a key of their own, so that no
// compaction excuses their loss.
func (p *protection) write(t *guardedTopic) {
	for index := range t.partitions {
		p.writeTo(t, index)
	}
}

func (p *protection) writeTo(t *guardedTopic, index int) {
	// A new producer, because an election may have lost the last one's sequence numbers.
	client := p.clientOn(p.desk, "writer", kgo.ProducerLinger(0), kgo.UnknownTopicRetries(100),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	l := &t.partitions[index]
	for range 2 + p.rng.IntN(6) {
		value := fmt.Sprint("value-", p.acked.Add(1))
		key := p.anyOf(value, value, "a", "b")
		r := &kgo.Record{Topic: t.name, Partition: int32(index), Key: []byte(key), Value: []byte(value)}
		if err := client.ProduceSync(ctx, r).FirstErr(); err != nil {
			p.fail("invariant 23: %s/%d accepts no records: %v", t.name, index, err)
			return
		}
		l.records = append(l.records, guardedRecord{offset: r.Offset, key: key, value: value})
	}
	p.trace.note("%s/%d is written up to %d", t.name, index, l.end())
	p.written = time.Now()
}

// backedUp returns the topics whose records go to the bucket.
func (p *protection) backedUp() []*guardedTopic {
	return lists.Filter(p.logs, (*guardedTopic).backedUp)
}

func (t *guardedTopic) backedUp() bool {
	return t.tiered() || t.config[metadata.TopicBackupKey] != "false"
}
