package sim

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/erased"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/vfstest"
)

// forgetting is a run of TestReceipts: an operator erases chosen records during faults.
type forgetting struct {
	*operator
	damages  bool // files are damaged, so all topics keep three replicas
	requests []*forgotten
}

// forgotten is an erasure, with the texts that only its records have.
type forgotten struct {
	erase    metadata.Erase
	texts    []string
	complete bool
}

// receiptLimit is how long a receipt may take once the cluster has converged. Replication through
// the bucket leaves objects for minutes.
const receiptLimit = 15 * time.Minute

// RunReceipts runs a seed in which records are erased during crashes, moves, repairs and an unclean
// election. At the moment at which a receipt is complete, no disk may have its records, and they
// must not come back. No other record may go, and no replica may be reported as different
// (invariant 55). It must be called in a bubble of testing/synctest.
func RunReceipts(seed uint64) Report {
	o := &operator{rng: rand.New(rand.NewPCG(seed, 0x726563))}
	f := &forgetting{operator: o, damages: seed%3 == 0}
	p := &plan{seed: seed, nodes: 3, changes: true, delayMin: 50 * time.Microsecond, delayMax: 500 * time.Microsecond}
	if o.rng.IntN(2) == 0 {
		p.nodes, p.joiners = 4, 1
	}
	p.syncTime = slices.Repeat([]time.Duration{between(o.rng, 100*time.Microsecond, 2*time.Millisecond)}, p.nodes)
	p.set = []string{
		"auto.create.topics.enable=false", "offsets.topic.num.partitions=1", "transaction.state.log.num.partitions=1",
		"log.cleaner.backoff.ms=1000", "log.scrub.interval.ms=4000",
	}
	c := newCluster(p)
	o.workload = newWorkload(c)
	o.desk, _ = c.clientMachine()
	o.admin = c.clientOn(o.desk, "operator")
	f.run()
	o.cancel()
	o.faults.Wait()
	o.running.Wait()
	o.admin.Close()
	c.end()
	measured := fmt.Sprintf("%d erasures", len(f.requests))
	return Report{Acked: int(o.acked.Load()), Slowest: c.mu.slowest, Measured: measured}.of(c)
}

var differenceMessage = regexp.MustCompile(`different committed records`)

func (f *forgetting) run() {
	for _, n := range f.nodes {
		n.absent.Store(false)
	}
	if f.startNodes(); !f.converge("at the start") || !f.createTopics() {
		return
	}
	if f.plan.seed%3 == 1 {
		f.reuseOffsets(f.topics[0])
	}
	for _, l := range f.topics {
		f.startWriter(l)
	}
	for range 2 {
		time.Sleep(between(f.rng, 2*time.Second, 5*time.Second))
		if f.passing() {
			f.eraseDuringFaults()
		}
	}
	if !f.passing() || !f.checkTopics() {
		return
	}
	f.checkCalm()
	f.checkStoppedDisks()
	for _, r := range f.requests {
		f.checkGone(r, "at the end")
	}
	if line := f.trace.firstMessage(differenceMessage); line != "" && !f.damages {
		f.fail("invariant 55: %s", line)
	}
}

func (f *forgetting) createTopics() bool {
	for _, policy := range []string{"delete", "compact"} {
		l := f.createWith(map[string]string{
			policyKey: policy, retentionKey: unlimited, "min.insync.replicas": "1", "min.compaction.lag.ms": "0",
			"segment.ms": f.anyOf("1000", "3600000"),
		}, nil)
		if l == nil {
			return false
		}
		f.place(l, f.rng.Perm(len(f.nodes))[:3]...)
	}
	return f.converge("after the placement")
}

// place moves a topic to the nodes with these indexes.
func (f *forgetting) place(l *ledger, nodes ...int) {
	brokers := lists.Map(nodes, func(i int) int32 { return int32(i + 1) })
	f.command(fmt.Sprintf("move %s to %v", l.name, brokers), func(ctx context.Context, admin *kadm.Client) error {
		results, err := admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{l.name: {0: brokers}})
		return errors.Join(err, results.Error())
	})
}

func (f *forgetting) eraseDuringFaults() {
	var chosen []*forgotten
	unseen := f.search()
	topics := oneOf(f.rng, f.topics, f.topics[:1], f.topics[1:]) // a search need not find anything in a topic
	for range 1 + f.rng.IntN(2) {
		if r := f.choose(topics, func(*kgo.Record) bool { return f.rng.IntN(3) == 0 }); r != nil {
			chosen = append(chosen, r)
		}
	}
	if len(chosen) > 0 {
		r := chosen[0]
		r.erase.Searched, r.erase.State = unseen.erase.Searched, unseen.erase.State
		r.texts = append(r.texts, unseen.texts...)
	}
	if f.damages {
		f.nodes[f.rng.IntN(len(f.nodes))].corrupt(f.rng)
	} else {
		f.crashOverlapping(f.rng.IntN(3))
	}
	f.meanwhile(func(rng *rand.Rand) {
		time.Sleep(between(rng, 0, 5*time.Second))
		kind := oneOf(rng, faultPause, faultIsolate, faultKill, faultSlowDisk)
		late := fault{kind: kind, node: 1 + rng.IntN(len(f.nodes)), lasts: between(rng, 0, 6*time.Second)}
		late.amount = between(rng, 0, 200*time.Millisecond)
		f.trace.note("nemesis: %s n%d for %v", late.kind, late.node, late.lasts)
		(&nemesis{cluster: f.cluster}).inject(late, rng)
	})
	for _, r := range chosen {
		time.Sleep(between(f.rng, 0, 2*time.Second))
		f.commit(r)
		if l := f.anyTopic(); !f.damages && f.rng.IntN(2) == 0 {
			f.place(l, f.rng.Perm(len(f.nodes))[:2+f.rng.IntN(2)]...)
		}
	}
	f.awaitReceipts()
	f.faults.Wait()
	f.converge("after the erasures")
}

// choose reads the topics, aborted records included, and returns an erasure; nil if it has no
// record. In a compacted topic, it takes only keys that have no other record.
func (f *forgetting) choose(topics []*ledger, wanted func(*kgo.Record) bool) *forgotten {
	r := &forgotten{erase: metadata.Erase{Request: [16]byte{1, byte(len(f.requests)), byte(f.rng.Uint32())}}}
	for _, l := range topics {
		f.write(l, 1) // it is never erased, so that a reader gets to the end
		var ranges []erased.Range
		for _, record := range f.readAll(l) {
			id := record.Headers[0].Key
			if (!l.compacted || id == string(record.Key)) && wanted(record) && l.forget(id) {
				at := kafka.Offset(record.Offset)
				ranges = append(ranges, erased.Range{From: at, End: at + 1, Epoch: kafka.LeaderEpoch(record.LeaderEpoch)})
				r.texts = append(r.texts, id)
			}
		}
		part := metadata.ErasedPartition{Partition: f.newest().Topic(l.name).TopicPartition(0), Offsets: erased.ListOf(ranges...).Pack()}
		r.erase.Partitions = append(r.erase.Partitions, part)
	}
	if len(r.texts) == 0 {
		return nil
	}
	f.requests = append(f.requests, r)
	return r
}

// forget notes that a topic must lose a record, unless a producer may still send it again. The last
// write is never forgotten, nor are the last two of the writer.
func (l *ledger) forget(id string) bool {
	l.mu.Lock()
	defer l.mu.Unlock()
	i := slices.IndexFunc(l.mu.writes, func(w write) bool { return w.id == id })
	if i < 0 || i >= len(l.mu.writes)-3 || l.mu.writes[i].outcome == unknown {
		return false
	}
	l.mu.writes[i].outcome = aborted
	return true
}

// write adds records with keys of their own, in one batch if possible.
func (f *forgetting) write(l *ledger, records int) {
	client := f.clientOn(f.desk, "operator's writer", kgo.ProducerLinger(time.Millisecond), kgo.UnknownTopicRetries(100))
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	defer context.AfterFunc(ctx, client.Close)()
	var batch []*kgo.Record
	var numbers []int
	for range records {
		id := fmt.Sprintf("%s/%x", l.name, f.rng.Uint64())
		w := write{id: id, key: id, outcome: unknown}
		batch, numbers = append(batch, w.record(l.name)), append(numbers, l.add(w))
	}
	if err := client.ProduceSync(ctx, batch...).FirstErr(); err != nil {
		f.fail("invariant 23: %s accepts no records: %v", l.name, err)
		return
	}
	for i, number := range numbers {
		l.resolve(number, committed, batch[i].Offset)
		f.acked.Add(1)
	}
}

// commit repeats the request through any nodes until one has confirmed it.
func (f *forgetting) commit(r *forgotten) {
	f.command(fmt.Sprintf("erase %q", r.texts), func(ctx context.Context, _ *kadm.Client) error {
		n := f.nodes[f.rng.IntN(len(f.nodes))]
		inc := n.running()
		if inc == nil || n.image() == nil || n.running() != inc {
			return errors.New("the node is down")
		}
		return inc.broker.Parts().Controller.ChangeErasures(ctx, metadata.ChangeErasures{Erase: &r.erase}, false)
	})
}

var asideMessage = regexp.MustCompile(`node (\d): (\S+) was set aside`)

// awaitReceipts searches the disks as soon as a receipt is complete. It deletes the files that a
// receipt names, as its text asks.
func (f *forgetting) awaitReceipts() {
	var last *metadata.Erasure
	if within(convergeLimit+receiptLimit, 20*time.Millisecond, func() bool {
		img := f.newest()
		for _, r := range f.requests {
			if img == nil || r.complete {
				continue
			}
			if last = img.ErasureOf(r.erase.Request); last == nil {
				continue
			}
			if r.complete = last.Complete(); r.complete {
				f.trace.note("erasure %d is complete", last.ID)
				f.checkGone(r, "when its receipt is complete")
			} else if aside := asideMessage.FindStringSubmatch(last.Places[0].Waiting); aside != nil {
				n := f.nodes[aside[1][0]-'1']
				unlock := n.lock()
				_ = n.disk.RemoveAll(aside[2]) // the next check names it again
				unlock()
			}
		}
		return !f.passing() || !slices.ContainsFunc(f.requests, func(r *forgotten) bool { return !r.complete })
	}) {
		return
	}
	f.fail("invariant 55: an erasure does not complete: %+v", last)
}

// checkGone searches the bucket and all disks, also as a power loss could leave them.
func (f *forgetting) checkGone(r *forgotten, when string) {
	for _, text := range r.texts {
		if f.bucket != nil && f.bucket.Holding(text) != nil {
			f.fail("invariant 55: %s, the erased record %s is in the objects %v", when, text, f.bucket.Holding(text))
			return
		}
	}
	for _, n := range f.nodes {
		unlock := n.lock()
		disks := []*vfstest.Mem{n.disk.Clone(), n.disk.Clone().PowerLoss(f.rng)}
		unlock()
		for i, disk := range disks {
			files, err := vfstest.ReadFiles(disk, "/")
			if err != nil {
				f.fail("search the files of n%d: %v", n.id, err)
			}
			for _, text := range r.texts {
				if names := files.Holding(text); len(names) > 0 {
					f.fail("invariant 55: %s, the erased record %s is in %v of n%d (after a power loss: %t)", when, text, names, n.id, i > 0)
					return
				}
			}
		}
	}
}

// reuseOffsets erases records that an unclean election then cuts off. The new records at their
// offsets must stay, and the receipt must wait for the copy that the old leader sets aside.
func (f *forgetting) reuseOffsets(l *ledger) {
	order := f.rng.Perm(3)
	away, other := f.nodes[order[0]], f.nodes[order[1]]
	f.place(l, order[:2]...)
	f.converge("after the placement")
	f.write(l, 4)
	away.stop(closeLimit)
	kept := len(l.writes())
	f.write(l, 8)
	r := f.choose([]*ledger{l}, func(record *kgo.Record) bool { return record.Offset%2 == 0 })
	if r == nil {
		return
	}
	if f.rng.IntN(2) == 0 {
		f.commit(r)
	}
	time.Sleep(between(f.rng, 0, time.Second))
	other.crash(f.rng, true)
	away.start()
	f.noteHarm("an unclean election")
	f.command("elect uncleanly", func(ctx context.Context, admin *kadm.Client) error {
		if img := f.newest(); img == nil || img.Topic(l.name).Partitions.At(0).Leader != kafka.NoLeader {
			return errors.New("the partition still has a leader")
		}
		results, err := admin.ElectLeaders(ctx, kadm.ElectLiveReplica, kadm.TopicsSet{l.name: {0: {}}})
		return errors.Join(err, results[l.name][0].Err)
	})
	for i := range l.writes()[kept:] {
		l.resolve(kept+i, aborted, 0)
	}
	f.write(l, 10)
	f.commit(r)
	other.start()
	f.awaitReceipts()
	f.converge("after the unclean election")
}
