package sim

import (
	"bytes"
	"context"
	"fmt"
	"path"
	"regexp"
	"slices"
	"strconv"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/sim/fate"
)

const (
	watchInterval = 200 * time.Millisecond
	// reliableAfter is how long a leader must have had a start before its successors must keep it.
	// Nobody waits for a deletion by retention, so the leader passes it on only afterwards.
	reliableAfter = 2 * time.Second
	// bucketRecovery is the longest pause between uploads that have failed.
	bucketRecovery = 35 * time.Second
	// looseBytes are deleted records that a disk may keep, since they are not worth a rewrite.
	looseBytes = 160 << 10
)

// violated fails the run if there is an error. What follows the first one is seldom news.
func (d *deletions) violated(err error) {
	if err != nil && d.passing() {
		d.fail("invariant 51: %v", err)
	}
}

// demand fails the run unless a complaint ends in time.
func (d *deletions) demand(limit time.Duration, complaint func() error) {
	var err error
	within(limit, 500*time.Millisecond, func() bool {
		err = complaint()
		return err == nil || !d.passing()
	})
	d.violated(err)
}

// replicaOn returns a node's replica of a log, nil while the node does not serve.
func replicaOn(n *node, l *fatedLog) *replica.Partition {
	if inc := n.running(); inc != nil && n.image() != nil {
		if p, err := inc.broker.Parts().Replicas.Partition(l.id); err == nil {
			return p
		}
	}
	return nil
}

// term is a leader's epoch, with a start that it has had since a time.
type term struct {
	epoch kafka.LeaderEpoch
	start int64
	since time.Time
}

// watch tells the ledger of the disks and the faults, and compares the start of each replica with
// it, until the run ends.
func (d *deletions) watch() {
	terms := make([]term, len(d.logs))
	for ; d.ctx.Err() == nil; time.Sleep(watchInterval) {
		if d.bucketAway.Load() {
			d.bucketBack.Store(time.Now().Add(bucketRecovery).UnixNano())
		}
		for _, n := range d.nodes {
			d.watchDisk(n)
		}
		for i, l := range d.logs {
			if steady := d.watchLog(l, &terms[i]); !steady || !d.healthy() || d.troubles.Load() > 0 {
				l.Disturb()
			}
		}
	}
}

func (d *deletions) serving() int {
	return len(lists.Filter(d.nodes, func(n *node) bool { return n.image() != nil }))
}

// healthy reports whether all nodes serve, and no upload waits because of an outage.
func (d *deletions) healthy() bool {
	uploads := !d.bucketAway.Load() && time.Now().UnixNano() > d.bucketBack.Load()
	return uploads && d.serving() == len(d.nodes)
}

func (d *deletions) watchDisk(n *node) {
	disk := d.disks[n.id-1]
	var releasable int64
	if l := d.log("tiered"); l.Tiered && d.healthy() {
		releasable = max(0, sizeOn(n, l)-looseBytes)
	}
	d.fates.Measure(n.id, disk.free(), releasable)
	inc := n.running()
	if inc == nil || n.image() == nil {
		return
	}
	switch full := inc.broker.Parts().Store.DiskFull(); {
	case full && !disk.mayBeFull.Load():
		d.violated(fmt.Errorf("n%d has made its own disk full, which has %d bytes free", n.id, disk.free()))
	case !full && !d.shared(n):
		disk.mayBeFull.Store(false)
	}
}

// watchLog checks the replicas' starts, and reports whether the last leader still leads.
func (d *deletions) watchLog(l *fatedLog, last *term) (steady bool) {
	for _, node := range l.Replicas {
		p := replicaOn(d.nodes[node-1], l)
		if p == nil || !d.inSync(l, node) {
			l.SeenAway(node)
		}
		if p == nil {
			continue
		}
		s := p.Status()
		v, start := fate.View{Node: node, Leads: s.Leads && s.LeaseValid}, int64(s.LogStart)
		if v.Leads || s.Follows {
			d.violated(l.CheckKept(v, start))
		}
		if !v.Leads || s.LeaderEpoch < last.epoch {
			continue
		}
		d.violated(l.CheckGone(v, start))
		l.start.Store(start)
		steady = s.LeaderEpoch == last.epoch
		if start != last.start {
			d.trace.note("%s starts at %d on its leader n%d", l.Name, start, node)
		}
		switch {
		case !steady || start != last.start || 2*d.serving() <= len(d.nodes):
			*last = term{s.LeaderEpoch, start, time.Now()}
		case time.Since(last.since) >= reliableAfter:
			l.SeenGone(start)
		}
	}
	if !steady {
		last.since = time.Now()
	}
	return steady
}

func (d *deletions) inSync(l *fatedLog, node int) bool {
	image := d.newest()
	if image == nil || image.Partition(l.id) == nil {
		return false
	}
	return slices.Contains(image.Partition(l.id).ISR, kafka.BrokerID(node))
}

// awaitEarlyDeletion demands that a log loses old records for a full disk that it needs.
func (d *deletions) awaitEarlyDeletion(l *fatedLog) {
	d.demand(2*fate.Patience, func() error {
		if l.start.Load() == 0 {
			return fmt.Errorf("%s needs a full disk, and keeps its old records", l.Name)
		}
		return nil
	})
}

// checkReplicas reads all of a log from some nodes, which may take a moment to catch up.
func (d *deletions) checkReplicas(l *fatedLog, nodes ...int) {
	for _, node := range nodes {
		d.demand(bucketRecovery, func() error {
			v := fate.View{Node: node, Leads: d.leaderOf(l) == node}
			numbers, err := d.readReplica(l, d.nodes[node-1])
			if err != nil {
				return fmt.Errorf("read %s from n%d: %w", l.Name, node, err)
			}
			return l.CheckRecords(v, numbers)
		})
	}
}

// awaitDeadlines waits until the records that are due have gone, or watch has failed the run.
func (d *deletions) awaitDeadlines() {
	limit := fate.Patience + d.plain().TableLag + 2*time.Second
	awaits := func(l *fatedLog) bool { return l.Awaits(l.start.Load(), limit) }
	within(limit, watchInterval, func() bool {
		return !d.passing() || !d.healthy() || d.troubles.Load() > 0 || !slices.ContainsFunc(d.logs, awaits)
	})
}

// sizeOn returns the size of a log's segments on the disk of a node, 0 while that is down.
func sizeOn(n *node, l *fatedLog) (size int64) {
	inc := n.running()
	if inc == nil {
		return 0
	}
	dir := path.Join(dataDir, "partitions", l.id.String())
	names, _ := inc.disk.ReadDir(dir) // a node without a replica has no such directory
	for _, name := range names {
		if info, err := inc.disk.Stat(path.Join(dir, name)); err == nil && path.Ext(name) == ".log" {
			size += info.Size
		}
	}
	return size
}

func (d *deletions) sizesOf(l *fatedLog) []int64 {
	return lists.Map(d.nodes, func(n *node) int64 { return sizeOn(n, l) })
}

func (d *deletions) short(n *node) bool { return d.disks[n.id-1].free() < 4*d.space.LeastFree }

// shared reports whether the other program has a part of a node's disk.
func (d *deletions) shared(n *node) bool { return d.disks[n.id-1].capacity.Load() != roomyBytes }

// awaitSpace demands that a short disk loses its tiered records, and gets back the space of the
// records that were deleted for its sake.
func (d *deletions) awaitSpace() {
	for _, l := range d.logs {
		early := l.TakenBelow() > l.taken
		if early {
			d.occurred(deletedEarly)
		}
		for _, node := range l.Replicas {
			n := d.nodes[node-1]
			d.demand(2*fate.Patience, func() error { // it may take two slow rewrites
				if !d.healthy() {
					return nil
				}
				size, needed := sizeOn(n, l), l.BytesFrom(l.TakenBelow())
				switch {
				case early && d.shared(n) && size > needed+needed/16+looseBytes:
					return fmt.Errorf("n%d keeps %d bytes that %s has lost early", node, size-needed, l.Name)
				case l.Tiered && d.short(n) && size > looseBytes:
					return fmt.Errorf("n%d is short of space, and keeps %d bytes of %s on its disk", node, size, l.Name)
				}
				return nil
			})
		}
	}
}

// freesSoon matches a preview's promise to disks that are short of space.
var freesSoon = regexp.MustCompile(`each replica frees about ([\d.]+) (KiB|MiB) within 10 s on a disk that is short`)

// checkFreed demands half of the space that a preview has promised. before are the log's sizes.
func (d *deletions) checkFreed(l *fatedLog, before []int64, preview string) {
	m := freesSoon.FindStringSubmatch(preview)
	if m == nil {
		return
	}
	d.occurred(spacePromised)
	amount, _ := strconv.ParseFloat(m[1], 64) // 0 demands nothing
	promised := int64(amount * map[string]float64{"KiB": 1 << 10, "MiB": 1 << 20}[m[2]])
	for _, node := range l.Replicas {
		n := d.nodes[node-1]
		d.demand(fate.Patience, func() error {
			freed := before[node-1] - sizeOn(n, l)
			if before[node-1] == 0 || !d.healthy() || !d.short(n) || freed >= promised/2-looseBytes {
				return nil
			}
			return fmt.Errorf("the preview said that %s of space, but n%d has freed %d bytes", m[0], node, freed)
		})
	}
}

// checkTable demands a row for each record that must stay, or that was emptied without a warning.
func (d *deletions) checkTable() {
	if !d.table {
		return
	}
	l := d.plain()
	wanted := lists.Filter(l.Entries(), func(e fate.Entry) bool { return e.Stays || l.tableHas[e.Number] })
	d.demand(tableLimit, func() error {
		time.Sleep(2 * time.Second) // reading a table is costly
		rows, err := d.rows(l.Name, 1)
		var numbers []int
		for _, row := range slices.Concat(rows...) {
			numbers = append(numbers, l.numbersIn([]byte(row))...)
		}
		if e, lacks := firstLacking(wanted, numbers); lacks {
			return fmt.Errorf("the table of %s lacks offset %d, and nobody was warned (%v)", l.Name, e.Offset, err)
		}
		return nil
	})
}

func firstLacking(wanted []fate.Entry, numbers []int) (_ fate.Entry, lacks bool) {
	for _, e := range wanted {
		if !slices.Contains(numbers, e.Number) {
			return e, true
		}
	}
	return fate.Entry{}, false
}

// unrestorable is in the warnings of deletions that have not waited for the backup.
const unrestorable = "records that are not in the bucket, and cannot be restored"

// checkBackups demands that the bucket has the deleted records, unless a node has warned.
func (d *deletions) checkBackups() {
	if !d.backup || bytes.Contains(d.trace.bytes(), []byte(unrestorable)) {
		return
	}
	for _, l := range d.logs {
		deleted := lists.Filter(l.Entries(), func(e fate.Entry) bool { return e.Offset < l.start.Load() && !e.Lossy })
		numbers, err := d.numbersInBucket(l)
		if e, lacks := firstLacking(deleted, numbers); lacks {
			d.violated(fmt.Errorf("offset %d of %s is deleted, and not in the backup (%v)", e.Offset, l.Name, err))
		}
	}
}

// numbersInBucket searches all objects for the records of a log.
func (d *deletions) numbersInBucket(l *fatedLog) (numbers []int, err error) {
	d.bucket.SetFaults(buckettest.Faults{}) // without delays, no object moves during the search
	defer d.bucket.SetFaults(healthyBucket)
	for _, key := range d.bucket.Holding(string(l.label())) {
		content, err := bucket.ReadAll(context.Background(), d.bucket, key, 1<<30)
		if err != nil {
			return numbers, err
		}
		numbers = append(numbers, l.numbersIn(content)...)
	}
	return numbers, nil
}
