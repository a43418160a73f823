package retry

import (
	"context"
	"errors"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/node/admin"
)

func TestReadRefusesRecordAboveLimit(t *testing.T) {
	b := record.NewBuilder()
	for _, size := range []int{10, 2 << 20, 10} {
		b.Add(1, nil, make([]byte, size))
	}
	c := newCluster(admin.Client{Send: func(context.Context, kafka.BrokerID, kmsg.Request) (kmsg.Response, error) {
		p := kmsg.FetchResponseTopicPartition{HighWatermark: 3, LastStableOffset: 3, RecordBatches: b.Build()}
		return &kmsg.FetchResponse{Topics: []kmsg.FetchResponseTopic{{Topic: "t", Partitions: []kmsg.FetchResponseTopicPartition{p}}}}, nil
	}}, time.Minute)
	l := &admin.Log{Partition: admin.Partition{Topic: "t"}}
	c.leaders.Store(l.Partition, kafka.BrokerID(1))
	for _, test := range []struct {
		limit, records int
		from, next     int64
		err            error
	}{
		{limit: 0, from: 0, records: 3, next: 3},
		{limit: 1 << 20, from: 0, records: 1, next: 1},
		{limit: 1 << 20, from: 1, next: 1, err: kafka.ErrMessageTooLarge},
		{limit: 1 << 20, from: 2, records: 1, next: 3},
	} {
		c.recordMax = test.limit
		records, next, err := c.read(t.Context(), l, test.from, 1<<20, false, func(*record.Record) bool { return true })
		if len(records) != test.records || next != test.next || !errors.Is(err, test.err) {
			t.Errorf("%+v: %d records up to %d, %v", test, len(records), next, err)
		}
	}
}
