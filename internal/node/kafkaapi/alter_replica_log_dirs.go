package kafkaapi

import (
	"context"
	"path/filepath"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
)

// alterReplicaLogDirs (key 34, KIP-113) moves replicas between the data directories of a node. A
// node has only one data directory, so the request only confirms where a replica is.
// `kafka-reassign-partitions.sh` sends the request with the assignment that it prints for a
// rollback.
//
//	2   flexible
func (h *Handlers) alterReplicaLogDirs(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.AlterReplicaLogDirsRequest)
	refused := r.access.checkCluster(acl.Alter)
	return func(context.Context) Response {
		here := map[topicIndex]bool{}
		for _, p := range h.Replicas.Partitions() {
			here[topicIndex{p.Topic(), p.ID().Partition}] = true
		}
		resp := req.ResponseKind().(*kmsg.AlterReplicaLogDirsResponse)
		for _, dir := range req.Dirs {
			for _, t := range dir.Topics {
				rt := kmsg.AlterReplicaLogDirsResponseTopic{Topic: t.Topic}
				for _, p := range t.Partitions {
					row := kmsg.AlterReplicaLogDirsResponseTopicPartition{Partition: p}
					switch {
					case refused != nil:
						row.ErrorCode = kafka.CodeOf(refused)
					case filepath.Clean(dir.Dir) != h.dataDir():
						row.ErrorCode = kafka.ErrLogDirNotFound.Code
					case !here[topicIndex{t.Topic, p}] && h.cordoned(): // no reassignment will create the replica
						row.ErrorCode = kafka.ErrInvalidReplicaAssignment.Code
					case !here[topicIndex{t.Topic, p}]: // the client asks again once the reassignment has created the replica
						row.ErrorCode = kafka.ErrReplicaNotAvailable.Code
					}
					rt.Partitions = append(rt.Partitions, row)
				}
				resp.Topics = append(resp.Topics, rt)
			}
		}
		return Response{Message: resp}
	}
}

// dataDir returns the absolute path of the data directory.
func (h *Handlers) dataDir() string {
	if abs, err := filepath.Abs(h.Static.DataDir); err == nil {
		return abs
	}
	return h.Static.DataDir
}
