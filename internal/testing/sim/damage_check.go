package sim

import (
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/storage/store"
)

// quietTopic is written only at the start, so that no append reveals its damage, and the WAL soon
// has none of its records. Each record has a segment of its own.
const quietTopic = "quiet"

func (d *damager) startClients() bool {
	_, ok := d.cluster.createTopic(quietTopic, 1, map[string]*string{"segment.ms": new("10")})
	if !ok || !d.createMainTopic() || !d.createCompacted() || !d.startTransactions() {
		return false
	}
	d.spawn(1, d.produce)
	d.spawn(1, d.consume)
	d.spawn(1, d.setKeys)
	d.spawn(1, d.administer)
	d.spawn(1, d.commitOffsets)
	client := d.producerClient()
	defer client.Close()
	for i := range 6 {
		p, s := partition{quietTopic, 0}, &sent{value: fmt.Sprintf("%-200d", i)}
		offset, err := produceOne(context.Background(), client, p, s.value)
		if err != nil {
			d.fail("%s: %v", quietTopic, err)
			return false
		}
		d.history.acked(p, s, offset)
		time.Sleep(50 * time.Millisecond)
	}
	return d.passing()
}

func quietGroup(number int) string { return fmt.Sprint("quiet-", number) }

// commitQuietly commits the only offset of a new group. A later commit would hide its loss.
func (d *damager) commitQuietly() {
	client := d.client()
	defer client.Close()
	var offsets kadm.Offsets
	offsets.AddOffset(quietTopic, 0, int64(d.quietGroups+1), -1)
	var err error
	if !within(healLimit, 200*time.Millisecond, func() bool {
		err = kadm.NewClient(client).CommitAllOffsets(context.Background(), quietGroup(d.quietGroups), offsets)
		return err == nil
	}) {
		d.fail("invariant 23: cannot commit an offset: %v", err)
	}
	d.quietGroups++
}

// stopClients is workload.stop for a cluster that may never respond.
func (d *damager) stopClients() bool {
	stopped := make(chan struct{})
	d.cancel()
	go func() {
		d.running.Wait()
		close(stopped)
	}()
	select {
	case <-stopped:
	case <-time.After(time.Minute):
		d.fail("invariant 23: clients still wait a minute after the last fault")
	}
	return d.passing()
}

// healLimit bounds the time in which the cluster heals.
const healLimit = time.Minute

// nextStep matches the advice that heal follows.
var nextStep = regexp.MustCompile(`move (the data directory|the files in /wal\S*) aside|Replace a disk`)

// refusedAfter is the number of failed processes from which a node counts as refusing to start.
const refusedAfter = 3

// heal waits until the cluster has converged. Its only help is an empty directory for a node that
// refuses to start and asks for one.
func (d *damager) heal() bool {
	began := time.Now()
	for _, n := range d.nodes {
		n.forgetExits()
	}
	var why string
	if !within(healLimit, 100*time.Millisecond, func() bool {
		for _, n := range d.nodes {
			if err := n.refusal(); err != nil {
				d.replace(n, err)
			}
		}
		why = d.unconverged()
		return why == "" || !d.passing()
	}) {
		d.fail("invariant 45: not healed %v after the last fault: %s", healLimit, why)
	}
	d.trace.note("healed after %v", time.Since(began))
	d.mu.slowest = max(d.mu.slowest, time.Since(began))
	for _, n := range d.victims {
		if n.startedSinceDamage() {
			delete(d.unchecked, n.id)
		}
	}
	d.nameTopics()
	return d.passing()
}

func (d *damager) nameTopics() {
	if image := d.newest(); image != nil {
		for t := range image.Topics() {
			for p := range t.Partitions.All() {
				d.topics[t.TopicPartition(p.Index).String()] = fmt.Sprintf("%s-%d", t.Name, p.Index)
			}
		}
	}
}

// forgetExits forgets the errors with which the node's processes have ended.
func (n *node) forgetExits() {
	defer n.lock()()
	n.exits = nil
}

// refusal returns the error of a node whose processes keep failing, or nil.
func (n *node) refusal() error {
	defer n.lock()()
	if len(n.exits) < refusedAfter {
		return nil
	}
	return n.exits[len(n.exits)-1]
}

func (n *node) startedSinceDamage() bool {
	defer n.lock()()
	return n.starts > n.damagedAt
}

// replace empties the directories of a node that refuses to start, if it may refuse.
func (d *damager) replace(n *node, refusal error) {
	switch {
	case !d.mayRefuse(n):
		d.fail("invariant 45: n%d has no reason to refuse to start: %v", n.id, refusal)
	case !nextStep.MatchString(refusal.Error()):
		d.fail("invariant 45: n%d refuses to start, and names no next step: %v", n.id, refusal)
	}
	d.did("n%d gets an empty directory, because it refuses to start: %v", n.id, refusal)
	d.wiped++
	n.replaceDisk()
	n.forgetExits()
	n.start()
}

// vitalFile matches the files without which a node cannot know what it has promised: its identity,
// its checkpoint, and its write-ahead logs with their marks.
var vitalFile = regexp.MustCompile(`^/data/(node|checkpoint|bypass|wal\.mark|wal/.*|metadata/.*)$|^/wal/`)

// mayRefuse reports whether a node has lost a vital file, or all of its partitions, which looks
// like a disk that is not mounted.
func (d *damager) mayRefuse(n *node) bool {
	damaged := d.unchecked[n.id]
	return slices.ContainsFunc(damaged, vitalFile.MatchString) || len(damaged) > 0 && !slices.ContainsFunc(d.files(n).Names(), isPartitionFile)
}

// reread reads everything again, while the victims lead their share of the partitions.
func (d *damager) reread() {
	d.electPreferred()
	d.checkGapless(topic, d.plan.partitions)
	d.checkGapless(txnTopic, txnPartitions)
	d.checkGapless(quietTopic, 1)
	if !d.passing() {
		return
	}
	if s := d.scan(context.Background(), fmt.Sprint("scan at ", time.Since(d.trace.began)), 1000, 0); s != nil {
		d.kv.scans = append(d.kv.scans, s)
	} else {
		d.fail("invariant 45: cannot read %s to its end", compactedTopic)
	}
	d.checkQuietGroups()
	d.heal() // the reads may have found damage
}

func (d *damager) electPreferred() {
	client := d.client()
	defer client.Close()
	_, err := kadm.NewClient(client).ElectLeaders(context.Background(), kadm.ElectPreferredReplica, nil)
	d.trace.note("election of the preferred leaders: %v", err) // a replica that turns out to be damaged does not lead
	time.Sleep(300 * time.Millisecond)
}

// checkGapless reads a topic with its markers and aborted records, so that no offset may be
// missing.
func (d *damager) checkGapless(topic string, partitions int) {
	r := &reader{workload: d.workload, name: "reader after a round", next: map[partition]int64{}}
	r.compacted = topic == txnTopic // records its contents in the same form as the other readers
	r.seen = func(p partition, record *kgo.Record) {
		if record.Offset != r.next[p] {
			d.fail("invariant 45: a consumer of %s skips from offset %d to %d", p, r.next[p], record.Offset)
		}
	}
	r.client = d.client(fromStart(topic, partitions), kgo.ConsumeResetOffset(kgo.NoResetOffset()), kgo.KeepControlRecords(),
		kgo.FetchMaxWait(500*time.Millisecond), kgo.KeepRetryableFetchErrors())
	defer r.client.Close()
	ends := map[partition]int64{}
	for i := range int32(partitions) {
		p := partition{topic, i}
		ends[p] = d.history.ends.before(p, time.Now()).end
	}
	ctx, cancel := context.WithTimeout(context.Background(), healLimit)
	defer cancel()
	for ctx.Err() == nil && d.passing() && !r.reached(ends) {
		r.poll(ctx)
	}
	if ctx.Err() != nil && d.passing() {
		d.fail("invariant 45: %s is readable only up to %v of %v", topic, r.next, ends)
	}
}

func (d *damager) checkQuietGroups() {
	client := d.client()
	defer client.Close()
	for number := range d.quietGroups {
		var offsets kadm.OffsetResponses
		var err error
		within(healLimit, 200*time.Millisecond, func() bool {
			offsets, err = kadm.NewClient(client).FetchOffsets(context.Background(), quietGroup(number))
			return err == nil && offsets.Error() == nil
		})
		if o, _ := offsets.Lookup(quietTopic, 0); o.At != int64(number+1) {
			d.fail("invariant 45: group %s has the offset %d, want %d (%v)", quietGroup(number), o.At, number+1, err)
		}
	}
}

// checkClients compares the cluster with the responses that the clients have received.
func (d *damager) checkClients() bool {
	d.electPreferred()
	for _, check := range []func(){d.checkLog, d.checkCompacted, d.checkTransactions, d.checkMetadata} {
		if d.passing() && d.heal() {
			check()
		}
	}
	return d.passing()
}

// scrub runs the weekly scrub now. Afterwards, the cluster must become healthy.
func (d *damager) scrub() bool {
	request := fmt.Sprint(time.Now().UnixMilli())
	for _, n := range d.nodes {
		if inc := n.running(); n.image() != nil {
			inc.broker.Parts().Store.ScrubNow(request, nil)
		}
	}
	time.Sleep(2 * time.Second)
	var problems []string
	if !within(healLimit, time.Second, func() bool {
		problems = lists.Filter(d.problems(d.intact[0]), unrepaired.MatchString)
		return len(problems) == 0
	}) {
		d.fail("invariant 45: %v after a scrub, health still reports %q", healLimit, problems)
	}
	return d.heal()
}

// unrepaired matches the problems of a cluster that has not healed.
var unrepaired = regexp.MustCompile(`^(damage|replicas_differ|partitions_|compaction|uploads|bucket|no response)`)

// problems returns the kind and the text of each problem in a node's GET /v1/health.
func (d *damager) problems(n *node) []string {
	status, text, err := exchangeHTTP(d.monitor, fmt.Sprintf("%s:%d", n.ip, httpPort), http.MethodGet, "/v1/health", "", 10*time.Second, http.Header{})
	var health struct {
		Problems []struct{ Kind, Summary, Why string }
	}
	if err != nil || status != http.StatusOK || json.Unmarshal(text, &health) != nil {
		return []string{fmt.Sprintf("no response: %d %.200s %v", status, text, err)}
	}
	var problems []string
	for _, p := range health.Problems {
		problems = append(problems, fmt.Sprintf("%s: %s: %s", p.Kind, p.Summary, p.Why))
	}
	return problems
}

// checkStoppedDisks checks that the victims' replicas are complete again, and not only unused.
func (d *damager) checkStoppedDisks() {
	d.checkCalm()
	d.notePartitions(d.newest(), d.nodes[0].cfg)
	// A coordinator that takes over during the stop would append a record to only one replica.
	for _, n := range d.nodes {
		d.isolate(n)
	}
	d.each(func(n *node) { n.stop(20 * time.Second) })
	d.checkDisks()
	d.checkFolds()
	for _, n := range d.victims {
		report := func(p store.Problem) {
			d.fail("invariant 45: n%d is still damaged: %v%s", n.id, p, d.topicOf(p.File))
		}
		if _, err := store.Verify(context.Background(), n.disk, dataDir, "", nil, report); err != nil {
			d.fail("invariant 45: verify the disk of n%d: %v", n.id, err)
		}
	}
}
