package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/remote/restore"
	"chronik/internal/testing/buckettest"
	"chronik/internal/testing/txntest"
)

// histories is a run of TestHistories. Elections cut records off one topic, whose log therefore has
// several histories, and the bucket then loses, delays or damages packs.
type histories struct {
	*protection
	topic   *guardedTopic
	earlier [guardedPartitions][]guardedLog // the logs before each election
	elected time.Time
}

// RunHistories runs a seed in which a restored, promoted or following log must be part of one
// leader's log, whichever packs are lost. It must be called in a bubble of testing/synctest.
func RunHistories(seed uint64) Report {
	return runProtection(seed, func(p *protection) { (&histories{protection: p}).run() })
}

func (h *histories) run() {
	if !h.begin() {
		return
	}
	h.noteHarm("packs are damaged")
	h.standby.noteHarm("packs are damaged")
	h.topic = h.logs[0]
	h.setBrokerKey(h.cluster, metadata.KeepKey, h.anyOf("0", "86400000"))
	h.alter(h.topic.ledger, []map[string]string{
		{policyKey: "delete"}, {policyKey: "compact"}, {metadata.RemoteStorageKey: "true"},
	}[h.plan.seed%3])
	for range 1 + h.rng.IntN(3) {
		if h.passing() {
			h.round()
		}
	}
	if h.follow(); !h.passing() {
		return
	}
	h.trace.note("the primary is lost")
	h.killNodes()
	h.harm(h.bucket, packLost, recordsDamaged, indexDamaged)
	h.setBrokerKey(h.standby, metadata.AcceptLossKey, "*")
	if h.setBrokerKey(h.standby, metadata.PromoteKey, h.directory) && h.awaitTakeover(h.standby) != nil {
		h.checkOneHistory("the promoted standby", h.standby)
	}
}

// round has an unclean election, which the standby may miss, and checks the logs afterwards.
func (h *histories) round() {
	h.writeSome()
	if h.rng.IntN(3) == 0 {
		h.flush(h.topic)
	}
	absent := h.rng.IntN(2) == 0
	replicas := 1 + h.rng.IntN(2)
	index, elected := h.electUncleanly(h.topic, replicas, func() {
		time.Sleep(6 * time.Second) // the standby gets the records that will be cut off
		if absent {
			h.standby.killNodes()
		}
	})
	if !elected {
		return
	}
	h.noteFork(index)
	for range h.rng.IntN(4) {
		h.writeSome()
	}
	if !h.awaitProtected(h.logs) {
		return
	}
	time.Sleep(15 * time.Second) // until the reports have all records
	h.checkRestore()
	late := h.harm(h.bucket, packLost, recordsDamaged) // nobody reads a damaged index again
	if absent {
		h.standby.startNodes()
		h.standby.converge("after the standby's absence")
	}
	time.Sleep(15 * time.Second)
	h.checkOneHistory("the standby, while a pack is late", h.standby)
	for _, key := range slices.Sorted(maps.Keys(late)) {
		_ = h.bucket.Replace(context.Background(), key, late[key]) // this bucket does not fail
	}
	if h.rng.IntN(2) == 0 && h.awaitStandby() {
		time.Sleep(10 * time.Second)
		h.checkNewest("the standby, which misses nothing,", h.checkOneHistory("the standby", h.standby), nil)
	}
}

func (h *histories) noteFork(index int) {
	l := &h.topic.partitions[index]
	h.earlier[index] = append(h.earlier[index], *l)
	if now := h.read(h.cluster, h.topic.name); now != nil {
		l.records = lists.Filter(l.records, func(r guardedRecord) bool { return r.offset < now[index].end })
	}
	h.elected, h.written = time.Now(), time.Now()
}

// writeSome writes records that get packs of their own. Half of the seeds add a transaction.
func (h *histories) writeSome() {
	h.write(h.topic)
	if h.plan.seed/3%2 == 0 {
		h.transact(h.rng.IntN(3) > 0)
	}
	time.Sleep(3 * time.Second)
}

const transactedKey = "transacted"

func (h *histories) transact(commit bool) {
	h.named++
	options := txntest.InTurn(h.named).Producer(fmt.Sprint("writer-", h.named),
		kgo.RecordPartitioner(kgo.ManualPartitioner()))
	client := h.clientOn(h.desk, "writer", options...)
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	err := client.BeginTransaction()
	for index := range h.topic.partitions {
		value := fmt.Sprint("value-", h.acked.Add(1))
		r := &kgo.Record{Topic: h.topic.name, Partition: int32(index), Key: []byte(transactedKey), Value: []byte(value)}
		err = cmp.Or(err, client.ProduceSync(ctx, r).FirstErr())
		if l := &h.topic.partitions[index]; commit {
			l.records = append(l.records, guardedRecord{offset: r.Offset, key: transactedKey, value: value})
		}
	}
	if err = cmp.Or(err, client.EndTransaction(ctx, kgo.TransactionEndTry(commit))); err != nil {
		h.fail("invariant 23: a transaction fails: %v", err)
	}
	h.written = time.Now()
}

const (
	packLost       = "lost"
	recordsDamaged = "damaged records"
	indexDamaged   = "damaged index"
)

// harm deletes or damages up to two packs with records from after the last election, and often the
// first one. It returns their content.
func (h *histories) harm(b *buckettest.Mem, ways ...string) map[string][]byte {
	ctx := context.Background()
	all, _ := format.ListPacks(ctx, b, h.directory, h.directory) // this bucket does not fail
	var keys []string
	for _, o := range all {
		content, _ := bucket.ReadAll(ctx, b, o.Key, int(o.Size))
		if o.Time >= h.elected.UnixMilli() && bytes.Contains(content, []byte("value-")) {
			keys = append(keys, o.Key)
		}
	}
	harmed := map[string][]byte{}
	for range min(len(keys), 1+h.rng.IntN(2)) {
		key := keys[h.rng.IntN(len(keys))*h.rng.IntN(2)]
		if harmed[key] != nil {
			continue
		}
		content, _ := bucket.ReadAll(ctx, b, key, 1<<20)
		harmed[key] = content
		how := h.anyOf(ways...)
		h.trace.note("nemesis: %s: %s", key, how)
		switch how {
		case packLost:
			_ = b.Delete(ctx, key)
		case recordsDamaged:
			b.Corrupt(key, int64(bytes.Index(content, []byte("value-"))), 1)
		default:
			b.Corrupt(key, int64(len(content)-1), 1)
		}
	}
	return harmed
}

// checkRestore restores a harmed copy of the bucket, and compares the dry run.
func (h *histories) checkRestore() {
	objects := h.bucket.Clone()
	h.harm(objects, packLost, recordsDamaged, indexDamaged)
	rescue := h.startRescue(objects)
	rescue.noteHarm("packs are damaged")
	defer rescue.end()
	defer rescue.killNodes()
	if !h.passing() {
		return
	}
	plan, err := rescue.nodes[0].running().broker.Parts().Restores.Plan(context.Background(), h.directory)
	if err != nil {
		h.fail("invariant 23: the dry run fails: %v", err)
		return
	}
	h.setBrokerKey(rescue, metadata.AcceptLossKey, "*")
	h.setBrokerKey(rescue, metadata.BucketDirectoryKey, h.directory)
	result := h.awaitTakeover(rescue)
	if result == nil {
		return
	}
	if summaryOf(plan) != summaryOf(result) {
		h.fail("invariant 54: the dry run says %s, and the restore %s", summaryOf(plan), summaryOf(result))
	}
	h.checkNewest("the restored log", h.checkOneHistory("the restored cluster", rescue), result.Missing)
}

func summaryOf(r *restore.Result) string {
	spans := func(all []restore.Lost) []string {
		return lists.Map(all, func(l restore.Lost) string {
			return fmt.Sprintf("%s/%d:%d-%d", l.Topic, l.Partition, l.From, l.To)
		})
	}
	return fmt.Sprint(r.Records, " records, lost ", spans(r.Lost),
		", missing ", spans(r.Missing), ", doubtful ", spans(r.Doubtful))
}

// committed returns the committed values of each partition by offset. A log may end with a gap, so
// it reads until nothing comes.
func (h *histories) committed(c *cluster) (logs [guardedPartitions]map[int64]string) {
	for i := range logs {
		logs[i] = map[int64]string{}
	}
	client := c.clientOn(h.desk, "reader", kgo.ConsumeTopics(h.topic.name),
		kgo.FetchIsolationLevel(kgo.ReadCommitted()), kgo.FetchMaxWait(time.Second))
	defer client.Close()
	for more := true; more; {
		ctx, cancel := context.WithTimeout(context.Background(), 8*time.Second)
		for r := range client.PollFetches(ctx).RecordsAll() {
			logs[r.Partition][r.Offset] = string(r.Value)
		}
		more = ctx.Err() == nil
		cancel()
	}
	return logs
}

// checkOneHistory checks that each of a cluster's logs is part of one leader's, and returns them.
func (h *histories) checkOneHistory(who string, c *cluster) (logs [guardedPartitions]map[int64]string) {
	if !h.passing() || c.newest().Topic(h.topic.name) == nil {
		return logs
	}
	logs = h.committed(c)
	for i, got := range logs {
		has := func(l guardedLog) bool {
			same := lists.Filter(l.records, func(r guardedRecord) bool { return got[r.offset] == r.value })
			return len(same) == len(got)
		}
		if !has(h.topic.partitions[i]) && !slices.ContainsFunc(h.earlier[i], has) {
			h.fail("invariant 54: partition %d of %s joins two histories: %v", i, who, got)
		}
	}
	return logs
}

// checkNewest checks that logs have the primary's records, apart from the missing ones. Only those
// with a key of their own are safe from compaction, and from the abort of a transaction.
func (h *histories) checkNewest(who string, logs [guardedPartitions]map[int64]string, missing []restore.Lost) {
	for i, got := range logs {
		for _, r := range h.topic.partitions[i].records {
			reported := slices.ContainsFunc(missing, func(l restore.Lost) bool {
				return l.Topic == h.topic.name && int(l.Partition) == i &&
					int64(l.From) <= r.offset && r.offset < int64(l.To)
			})
			if h.passing() && r.key == r.value && got[r.offset] != r.value && !reported {
				h.fail("invariant 54: partition %d of %s lacks %s at offset %d: %v", i, who, r.value, r.offset, got)
			}
		}
	}
}
