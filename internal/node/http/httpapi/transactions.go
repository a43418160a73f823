package httpapi

import (
	"context"
	"errors"
	"fmt"
	"math"
	"net/http"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/txn"
	"chronik/internal/node/http/api"
)

func getTransactions(c *Components, r *http.Request) (*api.TransactionPage, error) {
	q, err := parseListQuery(r.URL.Query(), "age", api.TransactionStates)
	if err != nil {
		return nil, err
	}
	pages, missing := fromCoordinators(c, r, transactionalIDs(), func(ctx context.Context) api.TransactionPage {
		return c.transactionsHere(ctx, r, &q)
	})
	all, more := &api.TransactionPage{Missing: orEmpty(missing)}, false
	for _, p := range pages {
		all.Transactions, all.Missing = append(all.Transactions, p.Transactions...), append(all.Missing, p.Missing...)
		all.Total, more = all.Total+p.Total, more || p.Next != ""
	}
	all.Transactions, all.Next = firstRows(all.Transactions, more, q.limit, q.transactionKey)
	return all, nil
}

// transactionKey returns the place of an ID in the list. By age, open transactions come first.
func (q *listQuery) transactionKey(t api.TransactionRow) api.PageKey {
	key := api.PageKey{Name: t.ExactName()}
	if q.ranked && t.Started != nil {
		key.Rank = math.MaxInt64 - t.Started.UnixMilli()
	}
	return key
}

// transactionsHere returns the page of this node's transactional IDs.
func (c *Components) transactionsHere(ctx context.Context, r *http.Request, q *listQuery) (page api.TransactionPage) {
	ctx, cancel := context.WithTimeout(ctx, shardsWait)
	defer cancel()
	name, visible, responded := strings.ToLower(q.name), c.describable(r, acl.TransactionalID), 0
	for _, shard := range c.Transactions.List(func(*txn.Description) bool { return true }) {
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
			if row := c.transactionRow(d); q.after == nil || q.transactionKey(row).Compare(*q.after) > 0 {
				page.Transactions = append(page.Transactions, row)
			}
		}
	}
	page.Transactions, page.Next = firstRows(page.Transactions, false, q.limit, q.transactionKey)
	page.Missing = c.loading(transactionalIDs(), responded)
	return page
}

func (c *Components) transactionRow(d *txn.Description) api.TransactionRow {
	row := api.TransactionRow{
		ID: d.ID, State: d.Status.String(), ProducerID: d.Producer.ID, ProducerEpoch: d.Producer.Epoch,
		Coordinator: c.NodeID, TimeoutMillis: d.Timeout,
	}
	_, row.IDBase64 = api.Text([]byte(d.ID))
	if open := d.Status == txn.Ongoing || d.Status == txn.PrepareCommit || d.Status == txn.PrepareAbort; open && d.Started >= 0 {
		row.Started = new(time.UnixMilli(d.Started).UTC())
	}
	return row
}

func getTransaction(c *Components, r *http.Request) (api.TransactionView, error) {
	id, kind := r.PathValue("id"), transactionalIDs()
	return atCoordinator(c, r, kind, id, func(ctx context.Context) (v api.TransactionView, err error) {
		d, err := c.Transactions.Describe(id).Wait(ctx)
		if id == "" || errors.Is(err, kafka.ErrTransactionalIDNotFound) {
			return v, kind.notFound(id)
		} else if err != nil {
			return v, kind.unavailable(id)
		}
		v = api.TransactionView{TransactionRow: c.transactionRow(&d), Partitions: c.transactionPartitions(ctx, r, &d)}
		v.WaitsFor = orEmpty(waitsOfTransaction(&v, c.Now()))
		return v, nil
	})
}

// transactionPartitions returns the partitions of a transaction that the client may describe.
func (c *Components) transactionPartitions(
	ctx context.Context, r *http.Request, d *txn.Description,
) []api.TransactionPartition {
	img, visible := c.Metadata.Image(), c.describable(r, acl.Topic)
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
	found, byLeader := c.Bounds.Find(ctx, ids), map[kafka.BrokerID][]*api.TransactionPartition{}
	for i := range rows {
		if b, ok := found[ids[i]]; ok {
			rows[i].End = b.End
		}
		byLeader[rows[i].Leader] = append(byLeader[rows[i].Leader], &rows[i])
	}
	ctx, cancel := context.WithTimeout(ctx, shardsWait)
	defer cancel()
	var calls sync.WaitGroup
	for leader, led := range byLeader {
		calls.Go(func() { c.findStarts(ctx, r, leader, d.Producer.ID, led) })
	}
	calls.Wait()
	return rows
}

// findStarts asks a leader where a producer's transaction begins in partitions.
func (c *Components) findStarts(
	ctx context.Context, r *http.Request, leader kafka.BrokerID, producer kafka.ProducerID, rows []*api.TransactionPartition,
) {
	req := kmsg.NewPtrDescribeProducersRequest()
	for _, row := range rows {
		req.Topics = append(req.Topics, kmsg.DescribeProducersRequestTopic{Topic: row.Topic, Partitions: []int32{row.Partition}})
	}
	resp, err := kmsg.Response(nil), errors.New("the partition has no leader")
	if leader != kafka.NoLeader {
		resp, err = c.callOn(ctx, leader, clientFor(r), req)
	}
	for i, row := range rows {
		if err != nil {
			row.Unknown = err.Error()
			continue
		}
		p := resp.(*kmsg.DescribeProducersResponse).Topics[i].Partitions[0]
		if err := kafkaError(p.ErrorCode, p.ErrorMessage); err != nil {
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
