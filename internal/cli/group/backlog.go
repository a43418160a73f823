package group

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/chans"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/cluster/bounds"
	"chronik/internal/node/http/api"
	"chronik/internal/storage/log"
)

// Kafka's API gives only the bounds of a group's backlog. Its markers and the time of its first
// record take a look at the log: by a node if one answers over HTTP (askBacklogs), and otherwise by
// this command (readBacklogs).

const (
	// lagReadMax is the time limit of each of the two ways.
	lagReadMax = 5 * time.Second
	// fewBacklogs are read sooner than a node's HTTP API is found.
	fewBacklogs = 16
	// httpSearchMax limits the delay where a firewall drops HTTP.
	httpSearchMax = time.Second
	// asksAtOnce leaves most of a node's slots for reads to others.
	asksAtOnce = 3
	// untimedMax limits the bytes of a backlog that are read in search of a timestamp.
	untimedMax = 32 << 20
)

// unread returns the partitions of a group whose backlog has not been looked at.
func (g *groupDescription) unread() (rows []*committedRow) {
	for i := range g.Partitions {
		if p := &g.Partitions[i]; p.Lag > 0 && !p.asked && g.Queue == nil {
			rows = append(rows, p)
		}
	}
	return rows
}

// askBacklogs takes the lag of consumer groups from a node. A failure is no error, because
// readBacklogs does whatever is left.
func askBacklogs(ctx context.Context, client *kgo.Client, source queueSource, all []groupDescription) {
	var behind []*groupDescription
	var topics []string // of each backlog
	for i := range all {
		if rows := all[i].unread(); len(rows) > 0 && all[i].Type != shareType {
			behind = append(behind, &all[i])
			topics = append(topics, lists.Map(rows, func(p *committedRow) string { return p.Topic })...)
		}
	}
	if len(topics) <= fewBacklogs {
		return
	}
	node, ok := source.reachable(ctx)
	if !ok {
		return
	}
	starts := localStarts(ctx, client, lists.Set(topics))
	ctx, cancel := context.WithTimeout(ctx, lagReadMax)
	defer cancel()
	var asks sync.WaitGroup
	defer asks.Wait()
	slots := make(chans.Semaphore, asksAtOnce)
	for _, g := range behind {
		slots.Take()
		if ctx.Err() != nil {
			return
		}
		asks.Go(func() {
			defer slots.Release()
			var v api.GroupView
			err := node.Get(ctx, "/v1/consumer-groups/"+api.PathSegment(g.Group), &v)
			if status := api.Status(err); err == nil {
				g.takeBacklogs(v.Offsets, starts, time.Now())
			} else if status < http.StatusNotFound { // no connection or no permission: the others would fail, too
				cancel()
			}
		})
	}
}

// reachable returns a node whose HTTP API answers at once.
func (s queueSource) reachable(ctx context.Context) (node connect.Node, ok bool) {
	ctx, cancel := context.WithTimeout(ctx, httpSearchMax)
	defer cancel()
	nodes, err := s.flags.Find(ctx)
	if err != nil || len(nodes) == 0 {
		return node, false
	}
	_, err = nodes[0].ClusterID(ctx)
	return nodes[0], err == nil
}

// takeBacklogs takes a node's offsets, which may be newer than the group's. It ignores those that
// are incomplete, or whose end is that of a follower which has not caught up. It also ignores
// backlogs that may start in remote storage, where a node counts markers and aborted records as
// lag. starts are the first offsets on the leaders' disks.
func (g *groupDescription) takeBacklogs(offsets []api.GroupOffset, starts kadm.ListedOffsets, now time.Time) {
	known := map[fetch.TopicPartition]api.GroupOffset{}
	for _, o := range offsets {
		known[fetch.TopicPartition{Topic: o.Topic, Partition: o.Partition}] = o
	}
	for _, p := range g.unread() {
		o := known[fetch.TopicPartition{Topic: p.Topic, Partition: p.Partition}]
		start, listed := starts.Lookup(p.Topic, p.Partition)
		local := listed && start.Err == nil && start.Offset <= int64(max(o.Offset, o.Start))
		if !local || o.LagSeconds == nil || o.End < p.End {
			continue
		}
		g.TotalLag += o.Lag - p.Lag
		p.take(o)
		p.LagSeconds = nil // see addAges
		p.first = new(time.UnixMilli(now.UnixMilli() - int64(*o.LagSeconds*1000)))
		p.asked = true
	}
}

// backlog is the range of a partition that a group has not committed.
type backlog struct {
	fetch.Cursor
	tally   bounds.Tally
	first   *time.Time // the first timestamp of a record; nil if none was read
	untimed int        // bytes of the responses whose records had no timestamp
	later   []*backlog // those of other groups that start further on in the partition, ascending
}

func newBacklog(p fetch.TopicPartition, unread fetch.Stretch) *backlog {
	b := &backlog{tally: bounds.Tally{Next: kafka.Offset(unread.Next), End: kafka.Offset(unread.End)}}
	b.Cursor = fetch.Cursor{TopicPartition: p, Stretch: unread, Size: int32(b.tally.Wants()), Take: b.share}
	return b
}

// share gives a response to b, and to each later backlog whose next offset is in it. As the
// backlogs of a partition fetch in ascending order, none needs a batch that an earlier one has
// received.
func (b *backlog) share(got *kmsg.FetchResponseTopicPartition, passed int64) error {
	whole := *got
	whole.RecordBatches = wholeBatches(got.RecordBatches)
	records, _, err := b.Records(&whole)
	if err != nil && b.first == nil {
		return err
	}
	from, uncommitted := b.Next, b.Uncommitted
	b.add(*got, records, passed)
	for _, other := range b.later {
		if other.Done || other.Next < from || err != nil {
			continue
		}
		rest := fromOffset(*got, other.Next)
		if firstBatch(rest.RecordBatches) == nil {
			other.Size = max(other.Size, b.Size) // it fetches next, and its batches are as large
			break
		}
		other.Uncommitted = other.Uncommitted || other.Next >= got.LastStableOffset
		if other.Uncommitted == uncommitted {
			other.add(rest, records, other.Next)
		}
	}
	return nil
}

// add takes a response that starts with the batch of offset b.Next. records are those of the
// response, and may start earlier.
func (b *backlog) add(got kmsg.FetchResponseTopicPartition, records []*kgo.Record, passed int64) {
	if b.first == nil {
		i, _ := slices.BinarySearchFunc(records, b.Next, func(r *kgo.Record, offset int64) int {
			return cmp.Compare(r.Offset, offset)
		})
		unread := i
		for i < len(records) && records[i].Timestamp.UnixMilli() < 0 {
			i++
		}
		if i > unread {
			b.untimed += len(got.RecordBatches)
		}
		if i < len(records) && records[i].Offset < b.End {
			b.first = new(records[i].Timestamp)
		} else { // the first record's time may be in a batch that was cut off
			got.RecordBatches = wholeBatches(got.RecordBatches)
		}
	}
	b.tally.Add(got.RecordBatches, lists.Map(got.AbortedTransactions, func(a abortedRow) log.AbortedTransaction {
		return log.AbortedTransaction{
			ProducerID: kafka.ProducerID(a.ProducerID), FirstOffset: kafka.Offset(a.FirstOffset),
			LastOffset: record.UntilMarker,
		}
	}))
	b.tally.Pass(kafka.Offset(passed))
	b.Next = int64(b.tally.Next)
	searching := b.first == nil && b.untimed > 0 && b.untimed < untimedMax && b.Next < b.End
	b.Done = b.tally.Done() && !searching
	if !b.Done {
		b.Size = max(b.Size, int32(b.tally.Wants()))
	}
	b.Uncommitted = b.Uncommitted || b.Next >= got.LastStableOffset // the records of open transactions are lag
}

type abortedRow = kmsg.FetchResponseTopicPartitionAbortedTransaction

// firstBatch returns the batch at the start of a response; nil if it is incomplete.
func firstBatch(all []byte) record.Batch {
	if b := record.Batch(all); len(b) >= record.HeaderSize && b.Size() >= record.HeaderSize && b.Size() <= len(b) {
		return b[:b.Size()]
	}
	return nil
}

// wholeBatches cuts off an incomplete batch at the end of a response.
func wholeBatches(all []byte) []byte {
	rest := all
	for b := firstBatch(rest); b != nil; b = firstBatch(rest) {
		rest = rest[len(b):]
	}
	return all[:len(all)-len(rest)]
}

// fromOffset returns a response without the batches before an offset, and without the aborted
// transactions that end in them.
func fromOffset(got kmsg.FetchResponseTopicPartition, offset int64) kmsg.FetchResponseTopicPartition {
	got.AbortedTransactions = slices.Clone(got.AbortedTransactions)
	for b := firstBatch(got.RecordBatches); b != nil; b = firstBatch(got.RecordBatches) {
		if b.Magic() != 2 { // Kafka's older formats have another header, so each backlog fetches for itself
			return kmsg.FetchResponseTopicPartition{}
		}
		if int64(b.NextOffset()) > offset {
			break
		}
		got.RecordBatches = got.RecordBatches[len(b):]
		if b.Control() {
			got.AbortedTransactions = slices.DeleteFunc(got.AbortedTransactions, func(a abortedRow) bool {
				return a.ProducerID == int64(b.ProducerID()) && a.FirstOffset <= int64(b.BaseOffset())
			})
		}
	}
	return got
}

// place identifies a backlog, which several groups may have.
type place struct {
	fetch.TopicPartition
	fetch.Stretch
}

func (r *committedRow) place() place {
	partition := fetch.TopicPartition{Topic: r.Topic, Partition: r.Partition}
	return place{partition, fetch.Stretch{Next: r.next(), End: int64(r.End)}}
}

// readBacklogs takes markers and aborted records out of the lag, and notes the time of the first
// record. Offsets that the user may not read, or that are not read in time, still count as lag.
func readBacklogs(ctx context.Context, client *kgo.Client, all []groupDescription) {
	backlogs := map[place]*backlog{}
	for i := range all {
		for _, p := range all[i].unread() {
			backlogs[p.place()] = newBacklog(p.place().TopicPartition, p.place().Stretch)
		}
	}
	ctx, cancel := context.WithTimeout(ctx, lagReadMax)
	defer cancel()
	fetch.RunCursors(ctx, client, cursorsOf(ctx, client, slices.Collect(maps.Values(backlogs))), lagReadMax)
	for i := range all {
		for _, p := range all[i].unread() {
			b := backlogs[p.place()]
			// A share group may have finished some of these records.
			lag := min(p.Lag, int64(p.End)-p.next()-b.tally.Skipped)
			all[i].TotalLag -= p.Lag - lag
			p.Lag = lag
			p.first = b.first
			p.untimed = b.first == nil && b.untimed > 0
		}
	}
}

// cursorsOf links the backlogs of each partition, and returns their cursors in the order of
// reading. Those that start in remote storage come last, so that a slow bucket does not hold up the
// others.
func cursorsOf(ctx context.Context, client *kgo.Client, all []*backlog) []*fetch.Cursor {
	slices.SortFunc(all, func(a, b *backlog) int {
		return cmp.Or(a.Compare(b.TopicPartition), cmp.Compare(a.Next, b.Next))
	})
	var shared []string
	end := len(all)
	for i, b := range slices.Backward(all) {
		if b.TopicPartition != all[end-1].TopicPartition {
			end = i + 1
		}
		b.later = all[i+1 : end]
		if len(b.later) == 1 {
			shared = append(shared, b.Topic)
		}
	}
	starts := localStarts(ctx, client, lists.Set(shared))
	var local, remote []*fetch.Cursor
	for _, b := range all {
		if start, ok := starts.Lookup(b.Topic, b.Partition); ok && start.Err == nil && b.Next < start.Offset {
			remote = append(remote, &b.Cursor)
		} else {
			local = append(local, &b.Cursor)
		}
	}
	return append(local, remote...)
}

// localStarts returns the first offsets on the leaders' disks, as far as the brokers tell in time.
func localStarts(ctx context.Context, client *kgo.Client, topics []string) kadm.ListedOffsets {
	if len(topics) == 0 {
		return nil
	}
	ctx, cancel := context.WithTimeout(ctx, lagReadMax/10)
	defer cancel()
	starts, err := kadm.NewClient(client).ListLocalLogStartOffsets(ctx, topics...)
	if err != nil { // brokers without remote storage may not support this
		return nil
	}
	return starts
}
