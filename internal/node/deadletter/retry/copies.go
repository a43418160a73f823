package retry

import (
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/shell"
	"chronik/internal/cluster/dedup"
	"chronik/internal/coord/share"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
)

// A record that the topic no longer has cannot be redelivered, and neither can any record without
// compat.Redeliveries. A retry then appends a copy to the topic. Every reader gets that, and a
// ledger beside a queue of webhooks would book the payment twice. So a copy needs proof that no
// other group reads the topic, or Selection.AllGroups.

// CopyHeader marks a copy. Its value is the position of the original, a space, and the group, as in
// "jobs/0@17 workers".
const CopyHeader = dedup.RetryHeader

// readersNamed limits the groups that an error names.
const readersNamed = 5

func recordsOf(copies []*candidate) []outgoing {
	return lists.Map(copies, func(c *candidate) outgoing { return c.out })
}

// prepareCopy completes a candidate's record. It returns ErrShared if the copy must not be sent.
func (t *transfer) prepareCopy(ctx context.Context, c *candidate) error {
	if _, known := t.readers[c.Topic]; !known && !t.AllGroups {
		t.readers[c.Topic] = t.checkReaders(ctx, c.out.to)
	}
	if err := t.readers[c.Topic]; err != nil {
		return err
	}
	if !t.warned {
		t.warned = true
		t.checkIsolation(ctx)
	}
	c.out.Headers = slices.DeleteFunc(c.out.Headers, func(h record.Header) bool { return h.Key == CopyHeader })
	c.out.Headers = append(c.out.Headers, record.Header{Key: CopyHeader, Value: []byte(c.Source() + " " + t.Group)})
	if c.InvalidTime() {
		return t.dropNotBefore(ctx, &c.out)
	}
	return nil
}

// checkIsolation warns if the group would get the copies of an aborted retry.
func (q *Letters) checkIsolation(ctx context.Context) {
	const key, want = "share.isolation.level", "read_committed"
	switch level, err := q.groupKey(ctx, q.Group, key); {
	case err != nil:
		q.note("cannot check that the group has %s=%s: %v", key, want, err)
	case !strings.EqualFold(level, want):
		q.note("the group also reads aborted records, so it gets some copies twice if a retry is interrupted; "+
			"to prevent that, run `chronik group config %s -c %s=%s`", shell.Word(q.Group), key, want)
	}
}

// checkReaders returns ErrShared unless no other group reads a topic.
func (r *run) checkReaders(ctx context.Context, to *admin.Log) error {
	var readers []string
	err := r.repeat(ctx, func(ctx context.Context) (err error) {
		readers, err = r.findReaders(ctx, to)
		return err
	})
	why := "the topic no longer has the record"
	if !r.redelivers {
		why = "the cluster is below level 18"
	}
	switch {
	case errors.Is(err, errEarlierRelease):
		return fmt.Errorf("%w, because %s, and %w", ErrShared, why, err)
	case err != nil:
		return fmt.Errorf("find the groups that read %s: %w", to.Topic, err)
	case len(readers) > 0:
		return fmt.Errorf("%w, because %s. Other readers of %s would get it too: %s",
			ErrShared, why, to.Topic, human.List(readers, readersNamed))
	}
	return nil
}

// findReaders asks all coordinators, and returns the readers as phrases.
func (r *run) findReaders(ctx context.Context, to *admin.Log) (readers []string, _ error) {
	nodes, err := r.Cluster(ctx)
	if err != nil {
		return nil, err
	}
	searched, shards, hidden := map[int32]bool{}, 0, false
	var failure error
	for _, node := range nodes.Brokers {
		answer, err := r.call(ctx, r.On(kafka.BrokerID(node.NodeID)), to, kafkaapi.RetryCall{Readers: true})
		if err == nil && answer == nil {
			answer, err = r.listReaders(ctx, kafka.BrokerID(node.NodeID), to.Topic)
		}
		if err != nil { // it matters only if the node coordinates groups
			failure = err
			continue
		}
		for _, shard := range answer.Shards {
			searched[shard] = true
		}
		for _, id := range answer.Readers {
			readers = append(readers, "group "+strconv.Quote(string(id)))
		}
		shards = max(shards, answer.ShardCount)
		hidden = hidden || answer.Hidden
	}
	if readers = lists.Set(readers); hidden {
		readers = append(readers, "a group that you may not describe")
	}
	switch {
	case len(readers) > 0, shards > 0 && len(searched) == shards:
		return readers, nil
	case failure != nil:
		return nil, failure
	}
	return nil, passing{errors.New("some groups have no coordinator")}
}

// examine sets the outcomes of candidates whose leader runs an earlier release, and cannot. Without
// the permission to read their records, only their letters tell whether they were aborted.
func (t *transfer) examine(ctx context.Context, candidates []*candidate) error {
	for _, c := range candidates {
		c.outcome = share.Gone
		_, err := t.original(ctx, &c.Letter)
		if errors.Is(err, ErrMissing) || admin.Denied(err) {
			continue
		} else if err != nil {
			return err
		}
		isIt := func(r *record.Record) bool { return int64(r.Offset) == c.Offset }
		switch committed, _, err := t.read(ctx, c.out.to, c.Offset, 1, false, isIt); {
		case errors.Is(err, kerr.OffsetOutOfRange):
		case err != nil:
			return err
		case len(committed) > 0:
			c.outcome = share.Committed
		case c.Timestamp == "" || hasTimestamp(t.fetched(&c.Letter), c.Timestamp):
			c.outcome = share.Aborted
		}
	}
	return nil
}
