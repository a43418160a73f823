package sim

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"slices"
	"sync/atomic"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/sim/fate"
	"chronik/internal/testing/vfstest"
)

const (
	// roomyBytes is the size of a disk that nothing else fills.
	roomyBytes = 96 << 20
	// markBytes is disk.free.min.bytes at the start. It is large against the WAL's files, whose
	// coming and going should not decide whether a disk is short of space.
	markBytes = 4 << 20
	// The sizes of segments: the least, and the default, with which a topic has a single one.
	smallSegments, largeSegments = 1 << 20, 1 << 30

	day              = 24 * time.Hour
	defaultRetention = 7 * day
	// tableRetry is the longest pause of a table after a failure.
	tableInterval, tableRetry = 15 * time.Second, 30 * time.Second
	// deletionRounds is the number of random rounds, which follow the seed's opening.
	deletionRounds = 2
)

// Without these, some checks would be idle, such as after a preview has changed its words.
const (
	deletedEarly   behaviour = "a deletion to free the disks"
	recordsCounted behaviour = "a preview that counts the records to be deleted now"
	spacePromised  behaviour = "a preview that promises space to short disks"
)

// deletions is a run of TestDeletions: an operator deletes records in every way
// (deletions_requests.go) during faults (deletions_faults.go). Package fate says what may come of
// that, and deletions_check.go holds the cluster to it.
type deletions struct {
	*operator
	features
	fates *fate.Ledger
	space fate.Space
	calls *caller
	logs  []*fatedLog // the first is that of the topic plain
	disks []*sharedDisk

	standby *cluster // nil unless the opening starts one

	troubles   atomic.Int32 // faults that the nodes' processes do not show
	bucketAway atomic.Bool
	bucketBack atomic.Int64 // when uploads have resumed after its outage, in ns since 1970
	ends       []func()     // of the faults of the round
}

// features are what a seed uses. Few at a time keep it cheap.
type features struct {
	single        bool // one node, not three
	keyed, tiered bool // there is such a topic
	backup, table bool
	queue         bool // a share group without members holds the topic plain
	twoReplicas   bool
	slowRewrites  bool
	segmentBytes  int64
	checkInterval time.Duration
}

// fatedLog is a topic with one partition.
type fatedLog struct {
	*fate.Log
	id         kafka.TopicPartition
	valueBytes int

	// Only the operator uses these fields.
	settings fate.Settings
	finished int64        // by the share group
	taken    int64        // the result of TakenBelow after the last round
	tableHas map[int]bool // the records that `topic empty` has deleted without a word of the table

	start atomic.Int64 // as a leader has last had it
}

// sharedDisk is a node's disk, of which another program takes any part.
type sharedDisk struct {
	*vfstest.Mem
	capacity  atomic.Int64
	mayBeFull atomic.Bool // producers or the other program have left too little of it
}

func (s *sharedDisk) free() int64 { return s.capacity.Load() - s.Used() }

func (s *sharedDisk) resize(bytes int64) {
	s.capacity.Store(bytes)
	s.SetCapacity(bytes)
}

// RunDeletions runs a seed in which records are deleted in every way, during faults. No replica may
// lose a record that no request or setting deletes, or keep one that must be gone (invariant 51).
// It must be called in a bubble of testing/synctest.
func RunDeletions(seed uint64) Report {
	d := &deletions{operator: &operator{rng: rand.New(rand.NewPCG(seed, 0x66617465))}}
	first := openings[seed%uint64(len(openings))]
	d.drawFeatures()
	first.needs(&d.features)
	c := newCluster(d.planOf(seed))
	if c.bucket != nil {
		c.bucket.SetFaults(healthyBucket)
	}
	d.workload = newWorkload(c)
	d.desk, _ = c.clientMachine()
	d.admin = c.clientOn(d.desk, "operator")
	d.calls = newCaller(c, d.desk, "user")
	d.space = fate.Space{LeastFree: markBytes, EarlyAge: fate.Unlimited}
	d.fates = fate.New(d.checkInterval, d.space)
	c.trace.note("plan: %s, %+v", first.name, d.features)
	if d.setUp() {
		d.running.Go(d.watch)
		d.play(first)
	}
	d.cancel()
	d.faults.Wait()
	d.running.Wait()
	d.admin.Close()
	clusters := d.endStandby()
	c.end()
	return Report{Acked: int(d.acked.Load()), Measured: first.name}.of(clusters...)
}

var healthyBucket = buckettest.Faults{DelayMax: 20 * time.Millisecond}

func (d *deletions) oneIn(n int) bool { return d.rng.IntN(n) == 0 }

func (d *deletions) drawFeatures() {
	d.features = features{
		single: d.oneIn(5), keyed: d.oneIn(3), tiered: d.oneIn(4), backup: d.oneIn(4), table: d.oneIn(8),
		queue: d.oneIn(4), twoReplicas: d.oneIn(4), slowRewrites: d.oneIn(4),
		segmentBytes:  oneOf[int64](d.rng, smallSegments, largeSegments),
		checkInterval: oneOf(d.rng, time.Second, 5*time.Minute),
	}
}

func (d *deletions) planOf(seed uint64) *plan {
	p := &plan{
		seed: seed, nodes: 3, unhurried: true, direct: true, wallClocks: true, uptimes: true,
		tiered:   d.tiered || d.backup || d.table,
		syncTime: slices.Repeat([]time.Duration{between(d.rng, 0, 2*time.Millisecond)}, 3),
		delayMin: 50 * time.Microsecond, delayMax: 200 * time.Microsecond,
		set: []string{
			"auto.create.topics.enable=false", "offsets.topic.num.partitions=1", "rebalance.enable=false",
			"wal.max.bytes=4194304", "log.cleaner.backoff.ms=1000", fmt.Sprint("disk.free.min.bytes=", markBytes),
			fmt.Sprint("log.retention.check.interval.ms=", d.checkInterval.Milliseconds()),
		},
	}
	if d.single {
		p.nodes = 1
	}
	if d.slowRewrites { // as on a real disk, a rewrite takes longer than a check of the free space
		p.set = append(p.set, "log.cleaner.io.max.bytes.per.second=1000000")
	}
	if p.tiered {
		p.set = append(p.set, "bucket=file:///bucket", "remote.log.manager.task.interval.ms=2000")
	}
	if d.backup {
		p.set = append(p.set, "backup.enable=true", "backup.keep.ms=3600000")
	}
	return p
}

// setUp starts the nodes, and fills the topics.
func (d *deletions) setUp() bool {
	for _, n := range d.nodes {
		disk := &sharedDisk{Mem: n.disk}
		disk.resize(roomyBytes)
		d.disks = append(d.disks, disk)
	}
	if d.startNodes(); !d.converge("at the start") {
		return false
	}
	d.addTopic("plain", 16<<10)
	if d.keyed {
		d.addTopic("keyed", 200)
	}
	if d.tiered {
		d.addTopic("tiered", 16<<10)
	}
	if d.passing() && d.queue && d.resetQueue(0) {
		d.plain().Hold(0)
	}
	for _, l := range d.logs {
		switch l.Name {
		case "plain":
			d.write(l, 200, 6*time.Hour, 0)
		case "keyed": // older than the retention that it inherits
			d.write(l, 40, 10*day, 9*day)
			d.write(l, 1, 0, 0)
		case "tiered":
			d.write(l, 150, 6*time.Hour, 0)
		}
	}
	return d.passing()
}

func (d *deletions) addTopic(name string, valueBytes int) {
	l := &fatedLog{valueBytes: valueBytes, tableHas: map[int]bool{}}
	l.settings = fate.Settings{Delete: true, Retention: defaultRetention, RetentionBytes: fate.Unlimited}
	config := map[string]*string{"segment.bytes": new(fmt.Sprint(d.segmentBytes))}
	var tableLag time.Duration
	switch {
	case name == "keyed":
		l.settings.Delete = false
		l.settings.Compact = true
		config[policyKey] = new("compact")
	case name == "tiered":
		config["remote.storage.enable"] = new("true")
	case d.table:
		config["chronik.table"] = new("iceberg")
		config["chronik.table.value"] = new("bytes")
		config["chronik.table.interval.ms"] = new(fmt.Sprint(tableInterval.Milliseconds()))
		tableLag = 2*tableInterval + tableRetry // a leader learns of a commit from the next request
	}
	replicas := len(d.nodes)
	if d.twoReplicas && !d.single { // both are needed, so one that is down stays eligible
		replicas = 2
		config["min.insync.replicas"] = new("2")
	}
	created := d.command("create "+name, func(ctx context.Context, admin *kadm.Client) error {
		r, err := admin.CreateTopic(ctx, 1, int16(replicas), config, name)
		return explained(err, r.ErrMessage)
	})
	if !created || !d.converge("after the creation") {
		d.fail("cannot create the topic %s", name)
		return
	}
	t := d.newest().Topic(name)
	nodes := lists.Map(t.Partitions.At(0).Replicas, func(id kafka.BrokerID) int { return int(id) })
	shape := fate.Shape{Name: name, Replicas: nodes, SegmentBytes: d.segmentBytes, Tiered: name == "tiered"}
	shape.MinInsync = d.newest().MinInsyncReplicas(t, replicas)
	shape.TableLag = tableLag
	l.id = t.TopicPartition(0)
	l.Log = d.fates.AddLog(shape, l.settings)
	d.logs = append(d.logs, l)
}

func (d *deletions) plain() *fatedLog { return d.logs[0] }

// log returns the log of a topic, or that of plain if the seed has no such topic.
func (d *deletions) log(name string) *fatedLog {
	return d.logs[max(0, slices.IndexFunc(d.logs, func(l *fatedLog) bool { return l.Name == name }))]
}

func (d *deletions) anyLog() *fatedLog { return oneOf(d.rng, d.logs...) }

func (d *deletions) play(first opening) {
	first.play(d)
	d.endRound()
	for i := 0; i < deletionRounds && d.passing(); i++ {
		for _, pick := range d.rng.Perm(len(deletionFaults))[:d.rng.IntN(3)] {
			deletionFaults[pick](d)
		}
		for range 1 + d.rng.IntN(3) {
			oneOf(d.rng, deletionRequests...)(d)
		}
		d.endRound()
	}
	if d.passing() {
		d.checkTable()
		d.checkBackups()
	}
}

// endRound gives the requests time to act, ends the faults, and changes the leaders. It reads all
// replicas, and then each new leader again.
func (d *deletions) endRound() {
	time.Sleep(between(d.rng, 0, 3*time.Second))
	d.faults.Wait()
	d.awaitDeadlines()
	d.awaitSpace()
	d.rng.Shuffle(len(d.ends), func(i, j int) { d.ends[i], d.ends[j] = d.ends[j], d.ends[i] })
	for _, end := range d.ends {
		end()
	}
	d.ends = nil
	if !d.passing() || !d.converge("after the round") {
		return
	}
	d.checkStandby()
	for _, l := range d.logs {
		l.taken = l.TakenBelow()
		d.checkReplicas(l, l.Replicas...)
		for _, i := range d.rng.Perm(len(l.Replicas)) {
			if node := l.Replicas[i]; d.passing() && node != d.leaderOf(l) && d.elect(l, node) {
				time.Sleep(2 * watchInterval) // watch sees the new leader, and its followers' reaction
				d.checkReplicas(l, node)
			}
		}
	}
}

// leaderOf returns a log's leader, or 0.
func (d *deletions) leaderOf(l *fatedLog) int {
	if image := d.newest(); image != nil && image.Partition(l.id) != nil {
		return max(0, int(image.Partition(l.id).Leader))
	}
	return 0
}

// elect makes a node the preferred leader, and reports whether it then leads. The controller may
// decline, such as for a node that was full a moment ago.
func (d *deletions) elect(l *fatedLog, node int) bool {
	order := slices.Concat([]int{node}, lists.Without(l.Replicas, []int{node}))
	brokers := lists.Map(order, func(id int) int32 { return int32(id) })
	what := fmt.Sprintf("elect n%d for %s", node, l.Name)
	return d.attempt(what, func(ctx context.Context, admin *kadm.Client) error {
		moved, err := admin.AlterPartitionAssignments(ctx, kadm.AlterPartitionAssignmentsReq{l.Name: {0: brokers}})
		if err := cmp.Or(err, moved.Error()); err != nil {
			return err
		}
		elected, err := admin.ElectLeaders(ctx, kadm.ElectPreferredReplica, kadm.TopicsSet{l.Name: {0: {}}})
		return errors.Join(err, elected[l.Name][0].Err)
	})
}

// attempt sends a request once, and reports whether it was acknowledged.
func (d *deletions) attempt(what string, run func(context.Context, *kadm.Client) error) bool {
	admin := kadm.NewClient(d.admin)
	admin.SetTimeoutMillis(commandMillis)
	ctx, cancel := context.WithTimeout(context.Background(), 2*commandMillis*time.Millisecond)
	defer cancel()
	err := run(ctx, admin)
	d.trace.note("operator: %s: %v", what, err)
	return err == nil
}
