package sim

import (
	"context"
	"fmt"
	"maps"
	"math/rand/v2"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/publish"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/buckettest"
)

const (
	eventsTopic = "events" // has neither tiered storage nor compaction
	stateTopic  = "state"  // is compacted
	stateKeys   = 12
	// outageBeyondCompaction is an outage long enough for compaction to stop waiting for a
	// checkpoint and for the backup.
	outageBeyondCompaction = 130 * time.Second
)

// update is a transaction that sets or deletes a key of stateTopic, and describes that in
// eventsTopic, as a stream processor does.
type update struct {
	key, value string // an empty value deletes the key
	event      string
	offset     int64 // of the event
	outcome    txnOutcome
	ended      time.Time // when the commit was acknowledged
}

// backups is a run in which clusters with backup.enable replace one another.
type backups struct {
	succession           // for its clusters, and to await a takeover
	updates    []*update // that may be in the current cluster, in their order
	number     int       // of the last update
}

// RunBackups runs a seed in which a cluster without tiered topics is lost and replaced, twice. In
// the new cluster, the compacted topic must equal the result of replaying the events, and the
// events must be a prefix of the committed ones. It must be called in a bubble of testing/synctest.
func RunBackups(seed uint64) Report {
	b := &backups{succession: succession{rng: rand.New(rand.NewPCG(seed, 0x626163))}}
	first := b.begin(b.plan(seed))
	if b.start(first) && b.createTopics() {
		b.directory = first.nodes[0].image().ClusterID()
		for len(b.all) < 3 && len(first.failures()) == 0 && b.replace() {
		}
	}
	return b.end()
}

func (b *backups) plan(seed uint64) *plan {
	p := &plan{seed: seed, nodes: []int{1, 3, 3}[b.rng.IntN(3)], tiered: true, syncTime: slices.Repeat([]time.Duration{time.Millisecond}, 3),
		delayMin: 50 * time.Microsecond, delayMax: time.Millisecond,
		set: []string{"bucket=file:///bucket", "log.scrub.interval.ms=3600000", "log.cleaner.backoff.ms=1000", "remote.log.manager.task.interval.ms=2000"}}
	if b.rng.IntN(2) == 0 {
		p.set = append(p.set, "region.publish.interval.ms=1000")
	}
	return p
}

func (b *backups) createTopics() bool {
	client := b.now.client()
	defer client.Close()
	for _, name := range []string{eventsTopic, stateTopic} {
		config := map[string]*string{"segment.ms": new("2000")}
		if name == stateTopic {
			config["cleanup.policy"], config["min.compaction.lag.ms"], config["delete.retention.ms"] = new("compact"), new("0"), new("1000")
		}
		if _, err := kadm.NewClient(client).CreateTopic(context.Background(), 1, -1, config, name); err != nil {
			b.fail("create topic %s: %v", name, err)
			return false
		}
	}
	return true
}

// replace lets the current cluster work until it is lost, and the next cluster take over.
func (b *backups) replace() bool {
	old, follows := b.now, b.rng.IntN(2) == 0
	next := old.another(b.plan(old.plan.seed), len(b.all), 50*len(b.all))
	b.all = append(b.all, next)
	id := old.nodes[0].image().ClusterID()
	w := newWorkload(old)
	w.spawn(1+old.site, func(id int, rng *rand.Rand) { b.write(w, id, rng) })
	ok := b.work(next, follows)
	w.cancel()
	w.lose()
	old.trace.note("cluster %d is lost", old.site)
	old.killNodes()
	w.running.Wait()
	old.bucket.SetFaults(buckettest.Faults{})
	switch {
	case !ok:
		return false
	case follows:
		next.healAll()
		ok = old.setBrokerKey(next, metadata.PromoteKey, id)
	default:
		ok = b.start(next) && old.setBrokerKey(next, metadata.BucketDirectoryKey, b.directory)
	}
	if b.now = next; !ok {
		return false
	}
	result := b.await()
	return result != nil && b.check(result) && b.awaitSaved()
}

// work turns the backup on at some time, and makes nodes and the bucket fail.
func (b *backups) work(next *cluster, follows bool) bool {
	c := b.now
	if c.site == 0 {
		time.Sleep(between(b.rng, 0, 12*time.Second)) // compaction may come first
		if !c.setBrokerKey(c, metadata.BackupKey, "true") || !b.awaitProtected() {
			return false
		}
	}
	if follows && (!b.start(next) || !c.setBrokerKey(next, metadata.FollowsKey, b.directory)) {
		return false
	}
	switch b.rng.IntN(4) {
	case 0:
		c.trace.note("nemesis: the bucket is away until compaction could overtake the backup")
		c.bucket.SetFaults(buckettest.Faults{Away: true})
		time.Sleep(outageBeyondCompaction)
		if b.rng.IntN(2) == 0 { // the next leader finds only old packs
			time.Sleep(2 * outageBeyondCompaction)
			(&nemesis{cluster: c}).inject(fault{kind: faultKillAll, node: 1}, b.rng)
			if !c.converge("the restart") {
				return false
			}
		}
		c.bucket.SetFaults(buckettest.Faults{})
		if b.rng.IntN(4) > 0 { // the cluster is lost while it catches up
			time.Sleep(between(b.rng, 0, 12*time.Second))
			return true
		}
	case 1:
		c.trace.note("an operator turns the backup off and on")
		if !c.setBrokerKey(c, metadata.BackupKey, "false") {
			return false
		}
		time.Sleep(between(b.rng, 0, 8*time.Second))
		if !c.setBrokerKey(c, metadata.BackupKey, "true") {
			return false
		}
	}
	if !b.awaitProtected() {
		return false
	}
	for range b.rng.IntN(5) {
		m := &nemesis{cluster: c}
		if follows && b.rng.IntN(3) == 0 {
			m.cluster = next
		}
		f := fault{node: 1 + b.rng.IntN(m.plan.nodes), lasts: between(b.rng, 0, 3*time.Second)}
		f.kind = []faultKind{faultKill, faultKill, faultPower, faultTerminate, faultKillAll}[b.rng.IntN(5)]
		share := b.rng.Float64() / 4
		c.bucket.SetFaults([]buckettest.Faults{{}, {}, {SlowDown: share}, {Lost: share}, {Half: share}, {Away: true}}[b.rng.IntN(6)])
		c.trace.note("nemesis: %s n%d of cluster %d for %v", f.kind, f.node, m.site, f.lasts)
		m.inject(f, b.rng)
		b.kills++
		c.bucket.SetFaults(buckettest.Faults{})
		time.Sleep(between(b.rng, 0, 4*time.Second))
	}
	time.Sleep(between(b.rng, 0, 10*time.Second))
	return true
}

// awaitProtected waits until the cluster says that the bucket has the records up to now.
func (b *backups) awaitProtected() bool {
	began := time.Now()
	var all []publish.Protection
	if !within(3*time.Minute, 500*time.Millisecond, func() bool {
		all = b.now.nodes[0].running().broker.Parts().Publisher.Protection(context.Background())
		return !slices.ContainsFunc(all, func(p publish.Protection) bool { return p.State != publish.Protected || p.Age >= time.Since(began) })
	}) {
		b.fail("the topics are not protected after 3 minutes: %+v", all)
		return false
	}
	b.now.trace.note("the topics are protected after %v", time.Since(began))
	return true
}

// write runs updates sequentially, alternating between two transactional IDs. Each update starts
// only once the previous one is readable, so a restore must never keep an update without its
// predecessors.
func (b *backups) write(w *workload, id int, rng *rand.Rand) {
	process, name := w.clientMachine()
	kind := w.draw(id, newEpochs, oneEpoch)
	var clients [2]*kgo.Client
	for turn := 0; w.ctx.Err() == nil; turn = 1 - turn {
		if clients[turn] == nil {
			clients[turn] = w.clientOn(process, name, kind.producer(fmt.Sprint("updater-", turn),
				kgo.TransactionTimeout(4*time.Second), kgo.ProducerLinger(0), kgo.RecordDeliveryTimeout(10*time.Second))...)
			context.AfterFunc(w.lost, clients[turn].Close)
		}
		b.number++
		u := &update{key: fmt.Sprint("key-", rng.IntN(stateKeys))}
		if rng.IntN(3) > 0 {
			u.value = fmt.Sprint("value-", b.number)
		}
		u.event = fmt.Sprintf("%d: %s=%s", b.number, u.key, u.value)
		b.updates = append(b.updates, u)
		if err := b.commit(w.ctx, clients[turn], u, rng.IntN(5) == 0); err != nil {
			w.trace.note("update %s: %v", u.event, err)
			clients[turn].Close()
			clients[turn] = nil
		} else if u.outcome == committed {
			w.occurred(kind)
		}
		w.sleep(between(rng, 20*time.Millisecond, 400*time.Millisecond))
	}
}

// commit writes and ends an update.
func (b *backups) commit(ctx context.Context, client *kgo.Client, u *update, abort bool) error {
	limited, cancel := context.WithTimeout(ctx, 20*time.Second)
	defer cancel()
	event, state := &kgo.Record{Topic: eventsTopic, Value: []byte(u.event)}, &kgo.Record{Topic: stateTopic, Key: []byte(u.key)}
	if u.value != "" {
		state.Value = []byte(u.value)
	}
	if err := client.BeginTransaction(); err != nil {
		return err
	}
	if err := client.ProduceSync(limited, event, state).FirstErr(); err != nil {
		return err
	}
	if u.offset = event.Offset; abort {
		return client.EndTransaction(limited, kgo.TryAbort)
	}
	u.outcome = unknown
	if err := client.EndTransaction(limited, kgo.TryCommit); err != nil {
		return err
	}
	u.outcome, u.ended = committed, time.Now()
	b.acked++
	for ctx.Err() == nil {
		if stable, err := kadm.NewClient(client).ListCommittedOffsets(ctx, eventsTopic); err == nil && stable[eventsTopic][0].Offset > u.offset {
			break
		}
		time.Sleep(5 * time.Millisecond)
	}
	return nil
}

// check compares the new cluster's records with the list of updates, and removes the lost updates
// from the list.
func (b *backups) check(result *restore.Result) bool {
	events, states := b.now.readRecords(eventsTopic, 1, kgo.ReadCommitted()), b.now.readRecords(stateTopic, 1, kgo.ReadCommitted())
	if events == nil || states == nil {
		return false
	}
	if notes := strings.Join(result.Notes, " "); len(result.Failed)+len(result.Empty)+len(result.Skipped) > 0 || strings.Contains(notes, "only some") {
		b.fail("the result has doubts: %+v", result)
	}
	var kept []*update
	var lost *update
	want, next := map[string]string{}, events[0]
	for _, u := range b.updates {
		switch there := len(next) > 0 && string(next[0].Value) == u.event; {
		case there && (u.outcome == aborted || next[0].Offset != u.offset):
			b.fail("invariant 12: update %s exists at offset %d; it had offset %d and the outcome %d", u.event, next[0].Offset, u.offset, u.outcome)
			return false
		case there && lost != nil:
			b.fail("invariant 40: update %s exists, but not the earlier update %s", u.event, lost.event)
			return false
		case there:
			u.outcome, u.ended = committed, time.Time{} // it came from the bucket, and must stay there
			kept, next, want[u.key] = append(kept, u), next[1:], u.value
		case u.outcome == committed && u.ended.UnixMilli() < result.Reported:
			b.fail("invariant 1: update %s was committed at %d, but is missing: %+v", u.event, u.ended.UnixMilli(), result)
			return false
		case u.outcome == committed && lost == nil:
			lost = u
		}
	}
	if b.updates = kept; len(next) > 0 {
		b.fail("invariant 12: the event %s at offset %d belongs to no update that may exist", next[0].Value, next[0].Offset)
	}
	got := map[string]string{}
	for _, r := range states[0] {
		got[string(r.Key)] = string(r.Value)
	}
	deleted := func(_, value string) bool { return value == "" }
	maps.DeleteFunc(want, deleted)
	if maps.DeleteFunc(got, deleted); !maps.Equal(got, want) {
		b.fail("invariant 41: the compacted topic has %v, the events say %v", got, want)
	}
	return len(b.all[0].failures()) == 0
}
