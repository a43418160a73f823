package kafkaapi

import (
	"fmt"
	"strings"
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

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
