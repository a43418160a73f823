package sim

import (
	"bytes"
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"net/http"
	"path"
	"regexp"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/format"
	"chronik/internal/storage/store"
	"chronik/internal/testing/sim/simnet"
	"chronik/internal/testing/vfstest"
)

// TestDamage asks whether each fault is found. This file asks the opposite of every scenario: is
// anything found that is not there (invariant 49)? A scenario does not choose whether that applies.
// The code that damages a file, or loses an acknowledged record, says so with noteHarm.

// calmFacts are what a run has done, as far as checkCalm depends on it.
type calmFacts struct {
	sync.Mutex
	checked bool
	harm    string                 // the first damage or loss; "" if there was none
	causes  []string               // the kinds of health problems that the scenario has caused
	topics  map[kafka.TopicID]bool // all that were seen, and whether they were gone later
	starts  map[kafka.TopicPartition]kafka.Offset

	undecidable int // the number of kept files that checkCalm has accepted
}

// noteHarm records that a file was damaged, or that something acknowledged was lost.
func (c *cluster) noteHarm(format string, args ...any) {
	c.facts.Lock()
	defer c.facts.Unlock()
	if c.facts.harm == "" {
		c.facts.harm = fmt.Sprintf(format, args...)
	}
}

// noteCause records that the scenario leaves the cluster in a state that health has to report, such
// as a bucket that belongs to another cluster.
func (c *cluster) noteCause(kinds ...string) {
	c.facts.Lock()
	defer c.facts.Unlock()
	c.facts.causes = append(c.facts.causes, kinds...)
}

// noteTrimmed records that the deletion of the records below an offset was acknowledged.
func (c *cluster) noteTrimmed(id kafka.TopicPartition, below kafka.Offset) {
	c.facts.Lock()
	defer c.facts.Unlock()
	if c.facts.starts == nil {
		c.facts.starts = map[kafka.TopicPartition]kafka.Offset{}
	}
	c.facts.starts[id] = max(c.facts.starts[id], below)
}

// noteTopics records which topics a converged cluster has, and which are gone.
func (c *cluster) noteTopics(image *metadata.Image) {
	c.facts.Lock()
	defer c.facts.Unlock()
	if c.facts.topics == nil {
		c.facts.topics = map[kafka.TopicID]bool{}
	}
	for id, gone := range c.facts.topics {
		c.facts.topics[id] = gone || image.TopicByID(id) == nil
	}
	for t := range image.Topics() {
		c.facts.topics[t.ID] = c.facts.topics[t.ID] || image.WasDeleted(t.ID)
	}
}

// checkCalm checks invariant 49, unless the run has failed or done harm. Once the cluster has
// settled:
//
//   - no replica has been called damaged or been repaired, by any process of the run;
//   - no record remains kept aside (but see undecidable);
//   - no files of deleted topics or moved replicas remain, and no objects of deleted topics;
//   - no deleted topic or record has come back;
//   - an audit finds nothing, and health reports only what the scenario has caused;
//   - the commands that check a cluster succeed (calm_commands.go);
//   - each partition with a majority of its replicas on running nodes acknowledges a record.
//
// Nodes may be down, but other faults must have ended. Only the first call has an effect: end
// calls it, and so does a scenario before it stops its nodes.
func (c *cluster) checkCalm() {
	c.facts.Lock()
	checked, harm := c.facts.checked, c.facts.harm
	c.facts.checked = true
	c.facts.Unlock()
	switch {
	case checked || len(c.failures()) > 0:
		return
	case harm != "":
		c.trace.note("alarms may be true: %s", harm)
		return
	}
	k := calmCheck{cluster: c, monitor: c.net.Host(fmt.Sprint("10.0.9.", 1+c.site)).Boot()}
	k.up = lists.Filter(c.nodes, func(n *node) bool { return n.running() != nil })
	if len(k.up) > 0 && k.await(k.unsettled) && k.audit() && k.await(k.unsettled) &&
		k.await(k.failingCommand) && k.awaitFor(objectsLimit, k.leftoverObject) && k.write() {
		c.facts.undecidable = k.keptFiles()
		c.trace.note("the cluster is calm")
	}
	k.monitor.Kill()
	if line := c.trace.firstMessage(repairMessage); line != "" {
		c.fail("invariant 49: no file was damaged, but a node has logged: %s", line)
	}
}

// repairMessage matches the log messages about damage and its repair.
var repairMessage = regexp.MustCompile(`(?i)damaged|repair|check the disk|synced records|lost committed metadata|keeping the records of a topic`)

// firstMessage returns the first line of a node's log whose message matches, or "". The goroutines
// of a killed process still run for a moment, without a disk; what they say about that is skipped.
func (t *trace) firstMessage(pattern *regexp.Regexp) string {
	t.mu.Lock()
	defer t.mu.Unlock()
	harmless := map[string]bool{}
	for line := range bytes.Lines(t.buf.Bytes()) {
		_, rest, _ := bytes.Cut(line, []byte(` msg="`))
		message, _, _ := bytes.Cut(rest, []byte(`"`))
		if harmless[string(message)] {
			continue
		}
		if !pattern.Match(message) {
			harmless[string(message)] = true
		} else if !bytes.Contains(line, []byte(vfstest.ErrKilled.Error())) {
			return string(bytes.TrimSpace(line))
		}
	}
	return ""
}

// calmCheck is one call of checkCalm. Its methods that return a text return "" if all is well.
type calmCheck struct {
	*cluster
	monitor *simnet.Process // asks for the cluster's health, and runs commands
	up      []*node
}

// await fails the run unless a complaint ends in time.
func (k calmCheck) await(complaint func() string) bool { return k.awaitFor(convergeLimit, complaint) }

func (k calmCheck) awaitFor(limit time.Duration, complaint func() string) bool {
	var last string
	ended := within(limit, time.Second, func() bool {
		last = complaint()
		return last == ""
	})
	if !ended {
		k.fail("invariant 49: nothing was damaged or lost, but after %v %s", limit, last)
	}
	return ended
}

// audit has all nodes verify and compare their replicas, as `chronik audit --now` does.
func (k calmCheck) audit() bool {
	request := fmt.Sprint("calm at ", time.Now().UnixMilli())
	for _, n := range k.up {
		n.running().broker.Parts().Store.ScrubNow(request, nil)
	}
	return k.await(func() string {
		for _, n := range k.up {
			if n.image() == nil || n.running().broker.Parts().Store.ScrubState().Request != request {
				return fmt.Sprintf("n%d has not finished its audit", n.id)
			}
		}
		return ""
	})
}

func (k calmCheck) unsettled() string {
	for _, n := range k.up {
		if n.image() == nil {
			return fmt.Sprintf("n%d does not serve", n.id)
		}
	}
	image, keeps := k.newest(), false
	for _, n := range k.up {
		if file := leftover(n, image); file != "" {
			return fmt.Sprintf("n%d still has %s", n.id, file)
		}
		all, err := n.running().broker.Parts().Store.Kept()
		if needless := lists.Filter(all, func(f store.Kept) bool { return !k.undecidable(n, f) }); err != nil || len(needless) > 0 {
			return fmt.Sprintf("n%d still keeps %+v: %v", n.id, needless, err)
		}
		keeps = keeps || len(all) > 0
		for _, p := range n.running().broker.Parts().Replicas.Partitions() {
			if a := p.Audit(); alarming(a) {
				return fmt.Sprintf("the audit of %s-%d on n%d shows %+v", p.Topic(), p.ID().Partition, n.id, a)
			}
		}
	}
	for t, p := range image.Partitions() {
		if why := k.partitionFault(image, t, p); why != "" {
			return fmt.Sprintf("%s-%d %s", t.Name, p.Index, why)
		}
	}
	return k.healthProblem(keeps)
}

// undecidable reports whether a kept file has only what a marked election has cut off, and some of
// that is not in the log again. Its node cannot tell a write that was never acknowledged from one
// that a damaged winner has lost, which TestDamage demands to find: both leave the same bytes on
// all disks (cluster/controller/decide/README.md).
func (k calmCheck) undecidable(n *node, file store.Kept) bool {
	p := k.newest().Partition(file.Partition)
	if p == nil || p.Leader == kafka.NoLeader || k.nodes[p.Leader-1].image() == nil {
		return false
	}
	content, readErr := vfs.ReadFile(n.running().disk, file.Path)
	first, _, err := record.Next(content)
	led := k.nodes[p.Leader-1].running().broker.Parts().Store.Partition(file.Partition)
	if readErr != nil || err != nil || first == nil || led == nil {
		return false
	}
	l, err := led.Log()
	if err != nil || !p.MayHaveLost(first.LeaderEpoch()) || l.EpochForOffset(first.BaseOffset()) == first.LeaderEpoch() {
		return false
	}
	// Each replica compacts and deletes on its own, and the node searches its own if it has one.
	return lacksSome(cmp.Or(n.running().broker.Parts().Store.Partition(file.Partition), led), content)
}

// lacksSome reports whether a log lacks any of the kept batches, at their offset or a later one.
func lacksSome(p *store.Partition, kept []byte) bool {
	l, err := p.Log()
	if err != nil {
		return false
	}
	sent := func(b record.Batch) string { return fmt.Sprint(b.ProducerID(), b.BaseTimestamp(), b.Records()) }
	var logged []byte
	for from := max(record.Batch(kept).BaseOffset(), p.LogStart()); from < p.LogEnd(); {
		at := from
		if logged, from, err = l.ReadCopy(logged, at, 1<<20, p.LogEnd(), true); err != nil || from <= at {
			return false // the log has changed, and the caller asks again
		}
	}
	has := map[string]int{}
	for b := range record.Batches(logged) {
		has[sent(b)]++
	}
	for b := range record.Batches(kept) {
		if has[sent(b)]--; has[sent(b)] < 0 {
			return true
		}
	}
	return false
}

// leftover returns a file or directory that a node should not have.
func leftover(n *node, image *metadata.Image) string {
	disk := n.running().disk
	for _, dir := range []string{dataDir + "/damaged", dataDir + "/metadata.damaged"} {
		names, _ := disk.ReadDir(dir) // most nodes have no such directory
		if names = lists.Without(names, []string{"kept"}); len(names) > 0 {
			return path.Join(dir, names[0])
		}
	}
	assigned := map[string]bool{}
	for t, p := range image.Partitions() {
		assigned[t.TopicPartition(p.Index).String()] = slices.Contains(p.Replicas, kafka.BrokerID(n.id))
	}
	names, _ := disk.ReadDir(dataDir + "/partitions") // nor has a node without records
	if names = lists.Filter(names, func(name string) bool { return !assigned[name] }); len(names) > 0 {
		return path.Join(dataDir, "partitions", names[0])
	}
	return ""
}

// alarming reports whether `chronik audit` would fail for a replica, or show a repair.
func alarming(a replica.Audit) bool {
	differs := slices.ContainsFunc(a.Compared, func(c replica.Comparison) bool { return c.Difference != "" })
	return differs || len(a.Damaged) > 0 || a.Repairing || a.Repairs > 0 || a.SetAside || a.Failure != nil || a.Missing != ""
}

// partitionFault says how a partition has undone a deletion, or why it cannot commit records.
func (k calmCheck) partitionFault(image *metadata.Image, t *metadata.Topic, p *metadata.Partition) string {
	id := t.TopicPartition(p.Index)
	k.facts.Lock()
	gone, start := k.facts.topics[t.ID], k.facts.starts[id]
	k.facts.Unlock()
	if gone {
		return "exists again after its deletion"
	}
	if !k.mustAccept(image, t, p) {
		return ""
	}
	if p.Leader == kafka.NoLeader || image.UnderMinInsync(t, p) || k.nodes[p.Leader-1].image() == nil {
		return fmt.Sprintf("has the leader %d, the ISR %v and the ELR %v", p.Leader, p.ISR, p.ELR)
	}
	led, err := k.nodes[p.Leader-1].running().broker.Parts().Replicas.Partition(id)
	if err != nil {
		return fmt.Sprintf("is unknown to its leader: %v", err)
	}
	switch s := led.Status(); {
	case !s.Leads || !s.LeaseValid || s.Waiting != "":
		return fmt.Sprintf("commits no records: %+v", s)
	case s.LogStart < start:
		return fmt.Sprintf("starts at offset %d, although the records below %d were deleted", s.LogStart, start)
	}
	return ""
}

// mustAccept reports whether enough nodes run for a partition to be writable.
func (k calmCheck) mustAccept(image *metadata.Image, t *metadata.Topic, p *metadata.Partition) bool {
	replicas := p.Settled(p.Replicas)
	holders := lists.Filter(k.up, func(n *node) bool { return slices.Contains(replicas, kafka.BrokerID(n.id)) })
	return 2*len(k.up) > len(image.Voters()) && 2*len(holders) > len(replicas) && len(holders) >= image.MinInsyncReplicas(t, len(replicas))
}

// objectsLimit allows for an upload that ends after the deletion of its topic. The controller lists
// that topic's objects again after ten minutes.
const objectsLimit = 10*time.Minute + convergeLimit

// leftoverObject returns an object of a deleted topic that neither a restore nor a fork can need.
func (k calmCheck) leftoverObject() string {
	image := k.newest()
	if k.bucket == nil || k.hasCause("bucket") || image.Follows() != "" {
		return ""
	}
	k.facts.Lock()
	var deleted []kafka.TopicID
	for id, gone := range k.facts.topics {
		if gone {
			deleted = append(deleted, id)
		}
	}
	k.facts.Unlock()
	for d := range image.DroppedTiers() {
		deleted = append(deleted, d.Topic)
	}
	slices.SortFunc(deleted, func(a, b kafka.TopicID) int { return bytes.Compare(a[:], b[:]) })
	for _, id := range slices.Compact(deleted) {
		if image.TopicOrRestorable(id) != nil {
			continue
		}
		for _, prefix := range []string{format.TopicPrefix(image.BucketDirectory(), id), format.UndoPrefix(image.BucketDirectory(), id)} {
			for o, err := range k.bucket.List(context.Background(), prefix, "") {
				if err != nil || !isShared(image, o.Key) {
					return fmt.Sprintf("the bucket has %s of a deleted topic: %v", o.Key, err)
				}
			}
		}
	}
	return ""
}

// isShared reports whether a fork or a restored topic has some of an object's offsets.
func isShared(image *metadata.Image, key string) bool {
	name, ok := format.ParseKey(key)
	return ok && !name.Manifest && slices.ContainsFunc(image.SharesOf(name.Partition), func(s metadata.OffsetRange) bool {
		return name.Start < s.End && s.Start < name.End
	})
}

func (k calmCheck) hasCause(kind string) bool {
	k.facts.Lock()
	defer k.facts.Unlock()
	return slices.Contains(k.facts.causes, kind)
}

// ofSettings are the health problems that follow from the replication factors that were chosen.
var ofSettings = []string{"partitions_without_spare_replica", "internal_topic_replicas", "partitions_with_one_replica"}

// ofMissingNodes matches the kinds of health problems that a node causes by being down.
var ofMissingNodes = regexp.MustCompile(`^(node_|no_controller|stale_view|peer_unreachable|partitions_|clock_unchecked)`)

// healthProblem returns the first problem in GET /v1/health that has no cause. keeps says that
// nodes have undecidable records.
func (k calmCheck) healthProblem(keeps bool) string {
	address := fmt.Sprintf("%s:%d", k.up[0].ip, httpPort)
	status, text, err := exchangeHTTP(k.monitor, address, http.MethodGet, "/v1/health", "", 10*time.Second, http.Header{})
	var health api.HealthView
	if err != nil || status != http.StatusOK || json.Unmarshal(text, &health) != nil {
		return fmt.Sprintf("health does not respond: %d %.200s %v", status, text, err)
	}
	missing := k.newest().BrokerCount() > len(k.up)
	k.facts.Lock()
	defer k.facts.Unlock()
	for _, p := range health.Problems {
		caused := slices.Contains(slices.Concat(ofSettings, k.facts.causes), p.Kind) || missing && ofMissingNodes.MatchString(p.Kind)
		if !caused && !(keeps && p.Kind == "records_kept") {
			return fmt.Sprintf("health reports %s: %s: %s %v", p.Kind, p.Summary, p.Why, p.Examples)
		}
	}
	return ""
}
