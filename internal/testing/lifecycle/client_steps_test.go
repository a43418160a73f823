package lifecycle

import (
	"context"
	"fmt"
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/lists"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// clientSteps create and remove the state around the topics.
var clientSteps = []step{
	{"write", 4, exists, (*world).write},
	{"consume", 3, exists, (*world).consume},
	{"commit", 1, exists, (*world).commit},
	workStep,
	{"skip a job", 4, func(_ *world, tp *topic) bool { return len(tp.skippable()) > 0 }, (*world).skip},
	{"retry", 3, (*world).mayRetry, (*world).retry},
	{"delete offsets", 3, hasGroup, (*world).deleteOffsets},
	{"delete a group", 3, hasGroup, (*world).deleteGroup},
	{"register or delete schemas", 1, always, (*world).register},
	{"add or remove an ACL", 1, always, (*world).allow},
	{"set or delete a quota", 1, always, (*world).limit},
}

var workStep = step{"work", 2, (*world).hasJobs, (*world).work}

func always(*world, *topic) bool      { return true }
func exists(_ *world, tp *topic) bool { return tp.exists }

func (tp *topic) groups() []string {
	return lists.Filter([]string{subscribers, assigners, workers}, tp.has)
}

func hasGroup(_ *world, tp *topic) bool { return len(tp.groups()) > 0 }

// write writes to each partition. The queue begins to read the topic first, so that retention
// cannot take the records before the table has them.
func (w *world) write(tp *topic) {
	if !tp.queued() {
		w.primary.run("group reset-offsets %s --share --topic %s --to end", workers, tp.name)
		tp.state[holds][named(workers)] = true
		for partition := range tp.partitions() {
			tp.state[positions][reading(partition)] = true
		}
	}
	var partitions []int32
	for partition := range tp.partitions() {
		partitions = append(partitions, slices.Repeat([]int32{partition}, 2+w.rng.IntN(2))...)
	}
	w.produce(tp, "", partitions...)
}

// writeBulk gives the first partition the 1 MiB from which it is indexed.
func (w *world) writeBulk(tp *topic) { w.produce(tp, strings.Repeat(" ", 300<<10), 0, 0, 0, 0) }

// writer is a producer in a partition. Each producer writes to one topic only.
type writer struct {
	id        int64
	partition int32
}

// nextRecord returns a new record, and notes it in the ledger.
func (w *world) nextRecord(tp *topic, partition int32, padding string) *kgo.Record {
	number := w.number()
	tp.append(partition, fmt.Sprint(number))
	value := fmt.Appendf(nil, `{"number":%d,"word":%q%s}`, number, wordOf(number), padding)
	return &kgo.Record{Topic: tp.name, Partition: partition, Value: value}
}

// produce writes one record for each of the partitions.
func (w *world) produce(tp *topic, padding string, partitions ...int32) {
	client := w.primary.Client(kgo.RecordPartitioner(kgo.ManualPartitioner()),
		kgo.ProducerBatchCompression(kgo.NoCompression()))
	defer client.Close()
	var batch []*kgo.Record
	for _, partition := range partitions {
		batch = append(batch, w.nextRecord(tp, partition, padding))
	}
	nodetest.MustProduce(w.t, client, batch...)
	for _, r := range batch {
		id := writer{r.ProducerID, r.Partition}
		delete(tp.state[producers], w.lastWrites[id])
		w.lastWrites[id] = item{r.Partition, r.Offset, fmt.Sprint("producer ", r.ProducerID)}
		tp.state[producers][w.lastWrites[id]] = true
	}
}

// someOffset returns an offset for a group in one partition. The others may stay without one.
func (w *world) someOffset(tp *topic, group string) item {
	partition := w.rng.Int32N(tp.partitions())
	return item{partition, w.rng.Int64N(tp.ends[partition] + 1), group}
}

// consume lets a member with either protocol join, commit and leave.
func (w *world) consume(tp *topic) {
	joined := make(chan struct{})
	closeOnce := sync.OnceFunc(func() { close(joined) })
	opts := []kgo.Opt{
		kgo.ConsumerGroup(subscribers), kgo.ConsumeTopics(tp.name), kgo.DisableAutoCommit(),
		kgo.ConsumeResetOffset(kgo.NewOffset().AtEnd()),
		kgo.OnPartitionsAssigned(func(_ context.Context, _ *kgo.Client, assigned map[string][]int32) {
			if len(assigned) > 0 {
				closeOnce()
			}
		}),
	}
	if w.rng.IntN(2) == 0 {
		opts = append(opts, kgo.ServerSideBalancer())
	}
	member := w.primary.Client(opts...)
	defer member.Close()
	ctx := testkit.Context(w.t, patience)
	select {
	case <-joined:
	case <-ctx.Done():
		w.t.Fatal("the member gets no partitions")
	}
	offset := w.someOffset(tp, subscribers)
	last := &kgo.Record{Topic: tp.name, Partition: offset.partition, Offset: offset.offset - 1, LeaderEpoch: -1}
	w.check(member.CommitRecords(ctx, last))
	tp.commit(offset)
	for partition := range tp.partitions() {
		has := func(i item) bool { return i.text == subscribers && i.partition == partition }
		switch end := tp.ends[partition]; {
		case len(tp.state[offsets].where(has)) > 0:
		case tp.expires: // the ledger does not know whether retention has emptied the partition
			last.Partition, last.Offset = partition, end-1
			w.check(member.CommitRecords(ctx, last))
			tp.commit(item{partition, end, subscribers})
		case tp.starts[partition] == end: // the coordinator gives an empty partition its start offset
			tp.commit(item{partition, end, subscribers})
		}
	}
	tp.state[members][named(subscribers)] = true
}

func (w *world) commit(tp *topic) {
	offset := w.someOffset(tp, assigners)
	var all kadm.Offsets
	all.AddOffset(tp.name, offset.partition, offset.offset, -1)
	client := w.primary.Client() // an older one may know an earlier topic with this name
	defer client.Close()
	w.check(kadm.NewClient(client).CommitAllOffsets(testkit.Context(w.t, patience), assigners, all))
	tp.commit(offset)
}

func (w *world) hasJobs(*topic) bool {
	return slices.ContainsFunc(w.topics, func(tp *topic) bool { return tp.exists && len(tp.jobs()) > 0 })
}

// work lets a worker finish all jobs, and reject one in each topic. It must get no other record.
func (w *world) work(*topic) {
	queued, rejected := map[string]*topic{}, map[string]item{}
	var names []string
	for _, tp := range w.topics {
		if tp.has(workers) {
			queued[tp.name], names = tp, append(names, tp.name)
			if jobs := tp.jobs().where(tp.mayDie).sorted(); len(jobs) > 0 {
				rejected[tp.name] = pick(w, jobs)
			}
		}
	}
	worker := w.primary.Client(kgo.ShareGroup(workers), kgo.ConsumeTopics(names...))
	defer worker.Close()
	ctx := testkit.Context(w.t, patience)
	for w.hasJobs(nil) && ctx.Err() == nil {
		for r := range worker.PollFetches(ctx).RecordsAll() {
			tp, job := queued[r.Topic], item{r.Partition, r.Offset, numberIn(r.Value)}
			switch {
			case !tp.state[positions][job]:
				w.t.Fatalf("the worker gets %v of %s, which is not an unfinished job", job, tp.name)
			case job == rejected[tp.name]:
				r.Ack(kgo.AckReject)
				tp.giveUp(job)
			default:
				r.Ack(kgo.AckAccept)
				delete(tp.state[positions], job)
			}
		}
	}
	for _, tp := range queued {
		if jobs := tp.jobs(); len(jobs) > 0 {
			w.t.Fatalf("the worker does not get %v of %s", jobs.sorted(), tp.name)
		}
	}
	w.check(worker.FlushAcks(ctx))
}

// skippable returns jobs of the first partition, in which the queue surely has a start offset.
func (tp *topic) skippable() []item {
	return tp.jobs().where(func(job item) bool { return tp.exists && job.partition == 0 && tp.mayDie(job) }).sorted()
}

// skip finishes a job out of order.
func (w *world) skip(tp *topic) {
	job := pick(w, tp.skippable())
	w.primary.run("queue skip %s %s/%d@%d", workers, tp.name, job.partition, job.offset)
	tp.giveUp(job)
}

// mayRetry reports whether letters are pending. A retry stops at a topic that the queue does not
// read.
func (w *world) mayRetry(*topic) bool {
	pending := slices.DeleteFunc(slices.Clone(w.topics), func(tp *topic) bool { return len(tp.pending()) == 0 })
	return len(pending) > 0 && !slices.ContainsFunc(pending, func(tp *topic) bool { return tp.exists && !tp.queued() })
}

func (w *world) retry(*topic) {
	w.primary.run("queue retry %s --skip-missing --all-groups", workers)
	for _, tp := range w.topics {
		pending, written := tp.pending(), map[int32]bool{}
		for _, letter := range tp.died {
			switch {
			case !pending[letter] || !tp.exists:
			case tp.state[records][letter]:
				tp.state[positions][letter] = true
			case letter.partition < tp.partitions():
				tp.append(letter.partition, letter.text)
				written[letter.partition] = true
			}
			tp.state[retries][letter] = true
		}
		for partition := range written {
			tp.ends[partition]++ // the transaction's marker
		}
	}
}

func (w *world) deleteOffsets(tp *topic) {
	group := pick(w, tp.groups())
	w.primary.run("group delete-offsets %s --topic %s", group, tp.name)
	tp.forget(group)
}

// deleteGroup spares what the group has in deleted topics, which an undo brings back.
func (w *world) deleteGroup(tp *topic) {
	group := pick(w, tp.groups())
	w.primary.run("group delete %s --yes", group)
	for _, tp := range w.topics {
		if tp.exists {
			tp.forget(group)
		}
	}
}

// removes reports whether a step should remove items of a kind, and not add one.
func (w *world) removes(tp *topic, k *kind) bool { return len(tp.state[k]) > 0 && w.rng.IntN(2) == 0 }

func (w *world) register(tp *topic) {
	registry := nodetest.RegistryOf(w.t, w.primary.node())
	if w.removes(tp, subjects) {
		registry.Want("DELETE", "/subjects/"+tp.subject(), "", "[")
		clear(tp.state[subjects])
		return
	}
	tp.state[subjects][named(fmt.Sprint(registry.Register(tp.subject(), w.number())))] = true
}

func (w *world) allow(tp *topic) {
	if w.removes(tp, acls) {
		user := pick(w, tp.state[acls].sorted())
		w.primary.run("acl remove %s", user.text)
		delete(tp.state[acls], user)
		return
	}
	user := named(fmt.Sprint("User:reader", w.number()))
	w.primary.run("acl allow %s read %s", user.text, tp.name)
	tp.state[acls][user] = true
}

// limit changes the quota of the client that is named after a topic.
func (w *world) limit(tp *topic) {
	if w.removes(tp, quotas) {
		w.primary.run("quota delete consumer_byte_rate --client %s", tp.name)
		clear(tp.state[quotas])
		return
	}
	rate := fmt.Sprint(1000 * w.number())
	w.primary.run("quota set consumer_byte_rate=%s --client %s", rate, tp.name)
	tp.state[quotas] = items{named(rate): true}
}
