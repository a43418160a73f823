package kafkaapi

import (
	"testing"
	"testing/synctest"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
)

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
