package kafkaapi

import (
	"fmt"
	"path/filepath"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

func TestDescribeLogDirs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t, "data=/data")
		orders := c.create("orders", 2)
		c.create("empty", 1)
		batch := batchOf(nil, strings.Repeat("x", 1000))
		c.wantCode("produce", c.produceOne(orders, -1, batch).ErrorCode, nil)
		c.Volume = func() (int64, int64, error) { return 7000, 5000, nil }
		describe := func(version int16, topics ...kmsg.DescribeLogDirsRequestTopic) string {
			req := kmsg.NewPtrDescribeLogDirsRequest()
			req.Topics = topics
			resp := call[*kmsg.DescribeLogDirsResponse](c.cluster, version, req)
			if len(resp.Dirs) != 1 || resp.ErrorCode != 0 || resp.Dirs[0].ErrorCode != 0 || !filepath.IsAbs(resp.Dirs[0].Dir) {
				t.Fatalf("v%d: %+v", version, resp)
			}
			if d := resp.Dirs[0]; version < 4 && (d.TotalBytes != -1 || d.UsableBytes != -1) || version >= 4 && (d.TotalBytes != 7000 || d.UsableBytes != 5000) || d.IsCordoned {
				t.Errorf("v%d: %d of %d bytes left, cordoned %t", version, d.UsableBytes, d.TotalBytes, d.IsCordoned)
			}
			var got []string
			for _, topic := range resp.Dirs[0].Topics {
				for _, p := range topic.Partitions {
					got = append(got, fmt.Sprintf("%s-%d %d", topic.Topic, p.Partition, p.Size))
					if p.OffsetLag != 0 || p.IsFuture {
						t.Errorf("v%d: %+v", version, p)
					}
				}
			}
			return strings.Join(got, ", ")
		}
		every(c.cluster, 35, func(v int16) {
			if got, want := describe(v), fmt.Sprintf("empty-0 0, orders-0 %d, orders-1 0", len(batch)); got != want {
				t.Errorf("v%d: %s, want %s", v, got, want)
			}
		})
		if got := describe(3, kmsg.DescribeLogDirsRequestTopic{Topic: "orders", Partitions: []int32{1, 7}}, kmsg.DescribeLogDirsRequestTopic{Topic: "none"}); got != "orders-1 0" {
			t.Errorf("some partitions: %s", got)
		}
		if got := describe(3, kmsg.DescribeLogDirsRequestTopic{Topic: "none"}); got != "" {
			t.Errorf("unknown topic: %s", got)
		}
		c.Volume = func() (int64, int64, error) {
			return 0, 0, kafka.ErrKafkaStorageError.With("statfs /data: input/output error")
		}
		req := kmsg.NewPtrDescribeLogDirsRequest()
		resp := call[*kmsg.DescribeLogDirsResponse](c.cluster, 4, req)
		if len(resp.Dirs) != 1 || len(resp.Dirs[0].Topics) != 0 {
			t.Fatalf("failing statfs: %+v", resp)
		}
		c.wantCode("failing statfs", resp.Dirs[0].ErrorCode, kafka.ErrKafkaStorageError)
	})
}

func TestAlterReplicaLogDirs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t, "data=/data")
		c.create("orders", 1)
		every(c.cluster, 34, func(v int16) {
			for _, tc := range []struct {
				dir       string
				partition int32
				want      *kafka.Error
			}{{"/data", 0, nil}, {"/data/", 0, nil}, {"/data", 7, kafka.ErrReplicaNotAvailable}, {"/other", 0, kafka.ErrLogDirNotFound}} {
				req := kmsg.NewPtrAlterReplicaLogDirsRequest()
				req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{Dir: tc.dir, Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: "orders", Partitions: []int32{tc.partition}}}}}
				resp := call[*kmsg.AlterReplicaLogDirsResponse](c.cluster, v, req)
				if len(resp.Topics) != 1 || len(resp.Topics[0].Partitions) != 1 || resp.Topics[0].Topic != "orders" || resp.Topics[0].Partitions[0].Partition != tc.partition {
					t.Fatalf("v%d: %+v", v, resp)
				}
				c.wantCode(tc.dir, resp.Topics[0].Partitions[0].ErrorCode, tc.want)
			}
		})
	})
}

// cordoned.log.dirs is * or the data directory of a single broker, and DescribeLogDirs reports it
// (KIP-1066).
func TestCordonedLogDirs(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t, "data=/data").cluster
		c.addBroker(2, "")
		c.fence(2, true)
		c.Volume = func() (int64, int64, error) { return 7000, 5000, nil }
		for _, tc := range []struct {
			broker, value string
			refusal       string
			one, two      bool // are cordoned afterwards
		}{
			{"", "*", "only for single brokers", false, false},
			{"3", "*", "there is no broker 3", false, false},
			{"1", "/other", "/other is not the data directory: want /data or *", false, false},
			{"1", "/data,/other", "/other is not the data directory", false, false},
			{"1", "*,/data", "must be the only element", false, false},
			{"2", "/data", "use *, or send the request to broker 2", false, false},
			{"1", "/data", "", true, false},
			{"1", "", "", false, false},
			{"1", " /data/ ", "", true, false},
			{"1", " , ", "", false, false},
			{"2", "*", "", false, true}, // through another broker, because this one is down
			{"1", "*", "", true, true},
		} {
			what, want := fmt.Sprintf("%q on broker %q", tc.value, tc.broker), kafka.ErrInvalidRequest
			if tc.refusal == "" {
				want = nil
			}
			code, message := c.alter(1, false, brokerResource, tc.broker, "cordoned.log.dirs="+tc.value)
			c.wantCode(what, code, want)
			one := call[*kmsg.DescribeLogDirsResponse](c, 5, kmsg.NewPtrDescribeLogDirsRequest()).Dirs[0].IsCordoned
			if two := c.Store.Image().Cordoned(2); one != tc.one || two != tc.two || !strings.Contains(message, tc.refusal) {
				t.Errorf("%s: cordoned %t and %t: %s", what, one, two, message)
			}
		}
	})
}

// A client repeats AlterReplicaLogDirs while the replica is not available, and would wait in vain
// on a cordoned broker.
func TestAlterReplicaLogDirsOfCordonedBroker(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newData(t, "data=/data")
		c.create("orders", 1)
		code, _ := c.alter(1, false, brokerResource, "1", "cordoned.log.dirs=*")
		c.wantCode("cordon", code, nil)
		req := kmsg.NewPtrAlterReplicaLogDirsRequest()
		req.Dirs = []kmsg.AlterReplicaLogDirsRequestDir{{Dir: "/data", Topics: []kmsg.AlterReplicaLogDirsRequestDirTopic{{Topic: "orders", Partitions: []int32{0, 1}}}}}
		rows := call[*kmsg.AlterReplicaLogDirsResponse](c.cluster, 2, req).Topics[0].Partitions
		c.wantCode("its own replica", rows[0].ErrorCode, nil)
		c.wantCode("another replica", rows[1].ErrorCode, kafka.ErrInvalidReplicaAssignment)
	})
}
