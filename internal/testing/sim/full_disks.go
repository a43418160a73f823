package sim

import (
	"context"
	"fmt"
	"math/rand/v2"
	"path"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/testing/vfstest"
)

const (
	diskBytes    = 12 << 20
	leastFree    = 1 << 20 // disk.free.min.bytes
	bulkTopic    = "bulk"
	fillBytes    = 32 << 10 // of a record
	bulkKeys     = 3
	freedWithin  = 10 * time.Second
	resumeWithin = 30 * time.Second
)

// filler is what fills the disks.
type filler string

const (
	ownRecords   filler = "the nodes' records"
	otherWriter  filler = "another writer"                  // it leaves no byte, and then stops
	greedyWriter filler = "another writer that never stops" // it takes each byte that is freed
)

// filling is a run in which disks of a fixed size fill up, and an operator frees them.
type filling struct {
	*workload
	rng     *rand.Rand
	filler  filler
	remedy  remedy
	victims []*node // the nodes whose disks fill
	disks   map[*node]*vfstest.Mem
	admin   *kadm.Client
	bulk    *kgo.Client
	bulkID  kadm.TopicID
	parts   int           // of the topic bulk
	written int           // records of the topic bulk
	recent  []*kgo.Record // those that are acknowledged, and are not old
}

// RunFullDisks runs a seed in which the disk of one node, or those of all, fill up. Consumers must
// go on. A remedy must return the space within 10 s and restore writes without a restart, and no
// other record may be lost or stored twice. It must be called in a bubble of testing/synctest.
func RunFullDisks(seed uint64) Report {
	f := &filling{rng: rand.New(rand.NewPCG(seed, 0x66756c6c)), disks: map[*node]*vfstest.Mem{}}
	p := &plan{seed: seed, nodes: []int{1, 3, 3}[f.rng.IntN(3)], partitions: 2, unhurried: true, direct: true,
		evenDisks: true,
		syncTime:  slices.Repeat([]time.Duration{between(f.rng, 0, 3*time.Millisecond)}, 3),
		delayMin:  50 * time.Microsecond, delayMax: 200 * time.Microsecond,
		set: []string{"wal.max.bytes=4194304", "log.cleaner.backoff.ms=1000", "group.initial.rebalance.delay.ms=0"}}
	c := newCluster(p)
	f.workload = newWorkload(c)
	f.light = true
	f.filler = []filler{ownRecords, ownRecords, otherWriter, otherWriter, greedyWriter}[f.rng.IntN(5)]
	f.remedy, f.victims, f.parts = remedies[seed%uint64(len(remedies))], c.nodes, 1+f.rng.IntN(3)
	if f.filler == greedyWriter {
		f.remedy = remedies[0]
	}
	if f.rng.IntN(3) == 0 && !f.remedy.needsAll {
		f.victims = []*node{c.nodes[f.rng.IntN(p.nodes)]}
	}
	for _, n := range c.nodes {
		f.disks[n] = n.disk
		n.disk.SetCapacity(4 * diskBytes)
	}
	f.resize(diskBytes)
	what := fmt.Sprintf("%d of %d disks filled by %s, freed by %s", len(f.victims), p.nodes, f.filler, f.remedy.name)
	c.trace.note("plan: %s", what)
	c.startNodes()
	f.bulk = f.client(kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.ProducerLinger(0), kgo.DisableIdempotentWrite(), kgo.RecordRetries(3))
	f.admin = kadm.NewClient(f.client())
	if c.converge("at the start") && f.createTopics() {
		f.spawn(1, f.produce)
		f.run()
	}
	f.cancel()
	f.abandon()
	f.bulk.Close()
	f.admin.Close()
	c.end()
	return Report{Acked: int(f.acked.Load()), Measured: what}.of(c)
}

func (f *filling) run() {
	consumers := f.beginConsumers()
	defer consumers.close()
	if !f.fill() {
		return
	}
	if f.rng.IntN(3) == 0 && !f.restartOne() {
		return
	}
	if f.filler == ownRecords {
		consumers.goOn()
	}
	if !f.free() {
		return
	}
	f.resize(4 * diskBytes) // a replica that was left behind may need more than a remedy has freed
	f.converge("after the remedy")
	f.each(func(n *node) { n.crash(rand.New(rand.NewPCG(f.plan.seed, uint64(n.id))), true) })
	f.startNodes()
	if f.converge("after a loss of power") {
		f.stop(time.Minute)
		f.checkLog()
		f.checkRecent()
	}
	for _, n := range f.nodes {
		unlock := n.lock()
		if len(n.exits) > 0 {
			f.fail("n%d has ended by itself: %v", n.id, n.exits)
		}
		unlock()
	}
}

func (f *filling) resize(bytes int64) {
	for _, n := range f.victims {
		f.disks[n].SetCapacity(bytes)
	}
}

// try repeats a request for up to resumeWithin.
func (f *filling) try(what string, do func(context.Context) error) bool {
	var err error
	ok := within(resumeWithin, 200*time.Millisecond, func() bool {
		ctx, cancel := context.WithTimeout(context.Background(), resumeWithin)
		defer cancel()
		err = do(ctx)
		return err == nil
	})
	if f.trace.note("%s: %v", what, err); !ok {
		f.fail("%s: %v", what, err)
	}
	return ok
}

func (f *filling) createTopics() bool {
	segment := []string{"1048576", "1073741824"}[f.rng.IntN(2)]
	for _, name := range []string{topic, ledgerTopic, bulkTopic} {
		partitions := map[string]int{topic: f.plan.partitions, ledgerTopic: 1, bulkTopic: f.parts}[name]
		if !f.try("create "+name, func(ctx context.Context) error {
			created, err := f.admin.CreateTopic(ctx, int32(partitions), int16(f.plan.nodes), map[string]*string{"segment.bytes": &segment}, name)
			f.bulkID = created.ID
			return err
		}) {
			return false
		}
	}
	return true
}

// leastRoom returns the free space of the fullest disk.
func (f *filling) leastRoom() int64 {
	var used int64
	for _, n := range f.victims {
		used = max(used, f.disks[n].Used())
	}
	return diskBytes - used
}

// write sends a record to the topic bulk, and reports whether it was acknowledged.
func (f *filling) write(size int, age time.Duration) bool {
	r := &kgo.Record{Topic: bulkTopic, Partition: int32(f.written % f.parts), Timestamp: time.Now().Add(-age),
		Key: fmt.Append(nil, f.written/f.parts%bulkKeys), Value: fmt.Appendf(nil, "%-*d", size, f.written)}
	f.written++
	if err := f.bulk.ProduceSync(context.Background(), r).FirstErr(); err != nil {
		f.trace.note("bulk: %v", err)
		return false
	}
	if age == 0 {
		f.recent = append(f.recent, r)
	}
	return true
}

// fill writes records that are two hours old, then recent ones, and fills the disks.
func (f *filling) fill() bool {
	room := int64(2*leastFree + 4*fillBytes) // a follower that the ISR can spare stops at twice the limit
	if f.filler == ownRecords && len(f.victims) == len(f.nodes) {
		room = leastFree + 12*fillBytes
	}
	for ; f.leastRoom() > room; time.Sleep(10 * time.Millisecond) {
		if f.write(fillBytes, 2*time.Hour); f.written > 2*diskBytes/fillBytes {
			f.fail("the disks do not fill: %d bytes are free", f.leastRoom())
			return false
		}
	}
	for range bulkKeys * f.parts {
		f.write(100, 0)
	}
	for refused := 0; f.filler == ownRecords && refused < f.parts && len(f.recent) < 24; {
		if !f.write(fillBytes, 0) {
			refused++
		}
	}
	for _, n := range f.victims {
		if f.filler != ownRecords {
			f.takeAll(n)
		}
	}
	f.trace.note("the disks are full")
	time.Sleep(between(f.rng, 0, 4*time.Second))
	return true
}

// takeAll lets another writer take all free space of a node's disk.
func (f *filling) takeAll(n *node) {
	disk := f.disks[n]
	disk.SetCapacity(disk.Used())
	if f.filler == greedyWriter {
		n.running().faults.Add(vfstest.Rule{Hook: func(vfstest.Operation, string) { disk.SetCapacity(disk.Used()) }})
	}
}

// restartOne restarts a full node, as an operator may try first.
func (f *filling) restartOne() bool {
	n := f.victims[f.rng.IntN(len(f.victims))]
	// After a power loss, the records in the WAL need space in their segments again.
	switch way := f.rng.IntN(3); {
	case way == 0:
		n.stop(20 * time.Second)
	default:
		n.crash(f.rng, way == 1 && f.filler == ownRecords)
	}
	if n.start(); f.filler == greedyWriter {
		f.takeAll(n)
	}
	if !within(resumeWithin, 100*time.Millisecond, func() bool { return n.image() != nil }) {
		f.fail("n%d does not start on its full disk", n.id)
		return false
	}
	return true
}

// free applies the remedy, and waits for the space and for writes.
func (f *filling) free() bool {
	began := time.Now()
	if !f.try(f.remedy.name, func(ctx context.Context) error { return f.remedy.apply(ctx, f) }) {
		return false
	}
	const stays = 24*fillBytes + 3*(64<<10) // recent records, and heads too small for a rewrite
	var left int64
	freed := within(freedWithin-time.Since(began), 250*time.Millisecond, func() bool {
		left = 0
		for _, n := range f.victims {
			if !f.remedy.asNeeded || f.roomOn(n) < 3*leastFree {
				left = max(left, f.bulkOn(n))
			}
		}
		return left == 0 || left <= stays && f.remedy.keeps
	})
	if !freed {
		f.fail("%v after %s, %d bytes of the topic are still on a disk", time.Since(began), f.remedy.name, left)
		return false
	}
	f.trace.note("the space is back after %v", time.Since(began))
	if f.filler == greedyWriter {
		f.each(func(n *node) { n.running().faults.Clear() })
		f.resize(diskBytes)
	}
	return f.try("produce", func(ctx context.Context) error {
		return f.bulk.ProduceSync(ctx, &kgo.Record{Topic: ledgerTopic, Value: make([]byte, fillBytes)}).FirstErr()
	})
}

func (f *filling) roomOn(n *node) int64 {
	free, _ := n.running().disk.Free(dataDir) // 0 after an error, which fails the run
	return free
}

// bulkOn returns the size of the segments of the topic bulk on a node's disk.
func (f *filling) bulkOn(n *node) (bytes int64) {
	disk := n.running().disk
	for _, name := range segmentsOn(disk) {
		if info, err := disk.Stat(name); err == nil && strings.HasPrefix(path.Base(path.Dir(name)), fmt.Sprintf("%x", f.bulkID[:])) {
			bytes += info.Size
		}
	}
	return bytes
}
