package groupapi

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"math"
	"net/http"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/contain"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/coordinator"
	"chronik/internal/coord/group"
	"chronik/internal/coord/txn"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
	"chronik/internal/node/kafka/kafkaapi"
)

func (a *API) getTransactions(r *web.Request) (any, error) {
	q, err := parseListQuery(r.URL.Query(), "age", api.TransactionStates)
	if err != nil {
		return nil, err
	}
	pages, missing := fromCoordinators(a, r, transactionalIDs(), func(ctx context.Context) api.TransactionPage {
		return a.transactionsHere(ctx, r, &q)
	}, nil)
	all, more := &api.TransactionPage{Missing: api.OrEmpty(missing)}, false
	for _, p := range pages {
		all.Transactions, all.Missing = append(all.Transactions, p.Transactions...), append(all.Missing, p.Missing...)
		all.Total, more = all.Total+p.Total, more || p.Next != ""
	}
	all.Transactions, all.Next = firstRows(all.Transactions, more, q.limit, q.transactionKey)
	return all, nil
}

// transactionKey returns the sort key of a transactional ID in the list. When sorting by age, open
// transactions come first.
func (q *listQuery) transactionKey(t api.TransactionRow) api.PageKey {
	key := api.PageKey{Name: t.ExactName()}
	if q.ranked && t.Started != nil {
		key.Rank = math.MaxInt64 - t.Started.UnixMilli()
	}
	return key
}

// transactionsHere returns the page of this node's transactional IDs.
func (a *API) transactionsHere(ctx context.Context, r *web.Request, q *listQuery) (page api.TransactionPage) {
	ctx, cancel := context.WithTimeout(ctx, shardsWait)
	defer cancel()
	name, visible, responded := strings.ToLower(q.name), r.Describable(acl.TransactionalID), 0
	for _, shard := range a.Transactions.List(func(*txn.Description) bool { return true }) {
		found, err := shard.Wait(ctx)
		if err != nil {
			continue
		}
		responded++
		for i := range found {
			d := &found[i]
			if len(q.states) > 0 && !slices.Contains(q.states, strings.ToLower(d.Status.String())) ||
				!strings.Contains(strings.ToLower(d.ID), name) || !visible(d.ID) {
				continue
			}
			page.Total++
			if row := a.transactionRow(d); q.after == nil || q.transactionKey(row).Compare(*q.after) > 0 {
				page.Transactions = append(page.Transactions, row)
			}
		}
	}
	page.Transactions, page.Next = firstRows(page.Transactions, false, q.limit, q.transactionKey)
	page.Missing = a.loading(transactionalIDs(), responded)
	return page
}

func (a *API) transactionRow(d *txn.Description) api.TransactionRow {
	row := api.TransactionRow{
		ID: d.ID, State: d.Status.String(), ProducerID: d.Producer.ID, ProducerEpoch: d.Producer.Epoch,
		Coordinator: a.NodeID, TimeoutMillis: d.Timeout,
	}
	_, row.IDBase64 = api.Text([]byte(d.ID))
	if open := d.Status == txn.Ongoing || d.Status == txn.PrepareCommit || d.Status == txn.PrepareAbort; open && d.Started >= 0 {
		row.Started = new(time.UnixMilli(d.Started).UTC())
	}
	return row
}

func (a *API) getTransaction(r *web.Request) (any, error) {
	id, kind := r.PathValue("id"), transactionalIDs()
	return atCoordinator(a, r, kind, id, func(ctx context.Context) (v api.TransactionView, err error) {
		d, err := a.Transactions.Describe(id).Wait(ctx)
		if id == "" || errors.Is(err, kafka.ErrTransactionalIDNotFound) {
			return v, kind.notFound(id)
		} else if err != nil {
			return v, kind.unavailable(id)
		}
		v = api.TransactionView{TransactionRow: a.transactionRow(&d), Partitions: a.transactionPartitions(ctx, r, &d)}
		v.WaitsFor = api.OrEmpty(append(a.spaceWaits(kind.topic, id), waitsOfTransaction(&v, a.Now())...))
		v.Fencings = kafkaapi.FencingsOf(d.Fencings)
		explainProducer(&v, &d, a.Now())
		return v, nil
	})
}

// transactionPartitions returns the partitions of a transaction that the client may describe.
func (a *API) transactionPartitions(
	ctx context.Context, r *web.Request, d *txn.Description,
) []api.TransactionPartition {
	img, visible := a.Metadata.Image(), r.Describable(acl.Topic)
	rows, ids := []api.TransactionPartition{}, []kafka.TopicPartition{}
	for _, t := range d.Topics {
		topic := img.Topic(t.Name)
		if topic == nil || !visible(t.Name) {
			continue
		}
		for _, index := range t.Partitions {
			if p := topic.Partitions.At(index); p != nil {
				ids = append(ids, topic.TopicPartition(index))
				rows = append(rows, api.TransactionPartition{
					Topic: t.Name, Partition: index, Leader: p.Leader, Start: kafka.NoOffset, End: kafka.NoOffset,
				})
			}
		}
	}
	found, byLeader := a.Bounds.Find(ctx, ids), map[kafka.BrokerID][]*api.TransactionPartition{}
	for i := range rows {
		if b, ok := found[ids[i]]; ok {
			rows[i].End = b.End
		}
		byLeader[rows[i].Leader] = append(byLeader[rows[i].Leader], &rows[i])
	}
	ctx, cancel := context.WithTimeout(ctx, shardsWait)
	defer cancel()
	var calls contain.Group
	for leader, led := range byLeader {
		calls.Go(func() { a.findStarts(ctx, r, leader, d.Producer.ID, led) })
	}
	calls.Wait()
	return rows
}

// findStarts asks a leader where a producer's transaction begins in partitions.
func (a *API) findStarts(
	ctx context.Context, r *web.Request, leader kafka.BrokerID, producer kafka.ProducerID, rows []*api.TransactionPartition,
) {
	req := kmsg.NewPtrDescribeProducersRequest()
	for _, row := range rows {
		req.Topics = append(req.Topics, kmsg.DescribeProducersRequestTopic{Topic: row.Topic, Partitions: []int32{row.Partition}})
	}
	resp, err := kmsg.Response(nil), errors.New("the partition has no leader")
	if leader != kafka.NoLeader {
		resp, err = r.Client.Call(ctx, leader, req)
	}
	for i, row := range rows {
		if err != nil {
			row.Unknown = err.Error()
			continue
		}
		p := resp.(*kmsg.DescribeProducersResponse).Topics[i].Partitions[0]
		if err := admin.Err(p.ErrorCode, p.ErrorMessage); err != nil {
			row.Unknown = *kafka.Message(err)
		}
		for _, active := range p.ActiveProducers {
			if kafka.ProducerID(active.ProducerID) == producer {
				row.Start = kafka.Offset(active.CurrentTxnStartOffset)
			}
		}
	}
}

// waitsOfTransaction returns sentences about what an open transaction waits for.
func waitsOfTransaction(v *api.TransactionView, now time.Time) (waits []string) {
	if v.Started == nil {
		return nil
	}
	var led, leaderless []string
	for _, p := range v.Partitions {
		if name := fmt.Sprintf("%s/%d", p.Topic, p.Partition); p.Leader == kafka.NoLeader {
			leaderless = append(leaderless, name)
		} else {
			led = append(led, name)
		}
	}
	marker := "abort"
	if v.State == txn.PrepareCommit.String() {
		marker = "commit"
	}
	switch {
	case v.State == txn.Ongoing.String():
		left := v.Started.Add(time.Duration(v.TimeoutMillis) * time.Millisecond).Sub(now)
		waits = append(waits, fmt.Sprintf("its producer to commit or abort, for another %v at most (transaction.timeout.ms); "+
			"if the producer is gone, `chronik txn abort` with this ID ends the transaction", max(left, 0).Round(time.Second)))
	case len(led) > 0:
		waits = append(waits, fmt.Sprintf("%s markers in %s, which must reach all in-sync replicas", marker, human.List(led, waitsMax)))
	case len(leaderless) == 0:
		waits = append(waits, fmt.Sprintf("its last %s markers", marker))
	}
	if len(leaderless) > 0 {
		waits = append(waits, fmt.Sprintf("a leader of %s, without which the transaction cannot end", human.List(leaderless, waitsMax)))
	}
	return waits
}

const (
	// transactionOld is the age at which an open transaction is reported even though the group has
	// not committed all records before the transaction: members may already have read those
	// records.
	transactionOld = 5 * time.Second
	// waitsMax limits the sentences about transactions, and the partitions in each sentence.
	waitsMax = 10
)

// readPartition is a partition that a group reads.
type readPartition struct {
	id   kafka.TopicPartition
	name string
	next kafka.Offset // NoOffset without a committed offset
}

// partitionsOf returns the partitions with committed offsets, and the partitions of assigned
// topics.
func partitionsOf(img *metadata.Image, v *group.View, offsets []api.GroupOffset) (all []readPartition) {
	listed := map[kafka.TopicPartition]bool{}
	add := func(t *metadata.Topic, partition int32, next kafka.Offset) {
		if id := t.TopicPartition(partition); !listed[id] {
			listed[id] = true
			all = append(all, readPartition{id, fmt.Sprintf("%s/%d", t.Name, partition), next})
		}
	}
	for _, o := range offsets {
		if t := img.Topic(o.Topic); t != nil && o.Offset >= 0 {
			if o.Queue != nil {
				o.Offset = o.Queue.Next
			}
			add(t, o.Partition, max(o.Offset, o.Start))
		}
	}
	assigned := map[string]int{}
	for _, m := range v.Members {
		maps.Copy(assigned, m.Assigned)
	}
	for _, name := range slices.Sorted(maps.Keys(assigned)) {
		if t := img.Topic(name); t != nil {
			for p := range int32(t.Partitions.Len()) {
				add(t, p, kafka.NoOffset)
			}
		}
	}
	return all
}

// transactionWaits returns sentences about the open transactions that keep members from reading.
func (a *API) transactionWaits(
	ctx context.Context, v *group.View, offsets []api.GroupOffset, visible func(id string) bool,
) (waits []string) {
	img := a.Metadata.Image()
	offsetsTopic := img.Topic(kafka.OffsetsTopic)
	if offsetsTopic == nil || img.Topic(kafka.TransactionStateTopic) == nil {
		return nil
	}
	read := partitionsOf(img, v, offsets)
	ids := lists.Map(read, func(p readPartition) kafka.TopicPartition { return p.id })
	own := offsetsTopic.TopicPartition(coordinator.PartitionFor(v.Group, offsetsTopic.Partitions.Len()))
	open := a.Bounds.OpenTransactions(ctx, append(ids, own))
	open.Oldest = slices.DeleteFunc(open.Oldest, func(o bounds.Oldest) bool { return o.Partition == len(read) })
	named := map[kafka.ProducerID]bounds.Named{}
	for _, n := range open.Named {
		named[n.Producer] = n
	}
	say := func(effect string, places map[kafka.ProducerID][]string) {
		for _, producer := range slices.Sorted(maps.Keys(places)) {
			waits = append(waits, transactionWait(producer, named, visible, fmt.Sprintf(effect, human.List(places[producer], waitsMax)), a.Now()))
		}
	}
	say("it commits offsets of %s, which a member does not start to read before", v.Pending)
	say("read_committed members stop in %s", a.stops(ctx, read, open.Oldest, named))
	if more := len(waits) - waitsMax; more > 0 {
		waits = append(waits[:waitsMax], fmt.Sprintf("the end of %d more transactions", more))
	}
	return waits
}

// stops returns where open transactions block the group, as texts with partition and offset, by the
// transaction's producer.
func (a *API) stops(
	ctx context.Context, read []readPartition, open []bounds.Oldest, named map[kafka.ProducerID]bounds.Named,
) map[kafka.ProducerID][]string {
	before := make([]bounds.Span, len(open))
	for i, o := range open {
		if p := read[o.Partition]; p.next != kafka.NoOffset {
			before[i] = bounds.Span{ID: p.id, From: p.next, To: o.First}
		}
	}
	skipped := a.Bounds.Skipped(ctx, before)
	places := map[kafka.ProducerID][]string{}
	for i, o := range open {
		unread := int64(before[i].To-before[i].From) - skipped[before[i]] // negative if the group has read past it (read_uncommitted)
		if unread == 0 || unread > 0 && a.Now().Sub(time.UnixMilli(named[o.Producer].Started)) >= transactionOld {
			places[o.Producer] = append(places[o.Producer], fmt.Sprintf("%s at offset %d", read[o.Partition].name, o.First))
		}
	}
	return places
}

func transactionWait(
	producer kafka.ProducerID, named map[kafka.ProducerID]bounds.Named, visible func(id string) bool, effect string, now time.Time,
) string {
	n, ok := named[producer]
	if !ok || !visible(n.ID) {
		return fmt.Sprintf("the end of an open transaction of producer %d: %s; "+
			"`chronik txn list` shows its transactional ID, or `chronik txn find-hanging` that it has none",
			producer, effect)
	}
	age := max(0, now.Sub(time.UnixMilli(n.Started))).Round(time.Second)
	return fmt.Sprintf("the end of the transaction of %q, open for %v of at most %v: %s; if its producer is gone, `chronik txn abort` with this ID ends it",
		n.ID, age, time.Duration(n.Timeout)*time.Millisecond, effect)
}

// pathTransaction returns the transactional ID that a request names.
func pathTransaction(r *http.Request) (acl.Resource, string) {
	return acl.TransactionalID, r.PathValue("id")
}
