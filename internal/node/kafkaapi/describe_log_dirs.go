package kafkaapi

import (
	"cmp"
	"context"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/replica"
)

// describeLogDirs (key 35, KIP-113) returns the sizes of this node's replicas. A node has one data
// directory.
//
//	2   flexible
//	3   an error for the whole request
//	4   size of the file system (KIP-827)
//	5   whether the directory is closed to new replicas (KIP-1066)
func (h *Handlers) describeLogDirs(_ context.Context, r *Request) Reply {
	req := r.Body.(*kmsg.DescribeLogDirsRequest)
	if err := r.access.checkCluster(acl.Describe); err != nil { // before version 3, the list is empty
		resp := req.ResponseKind().(*kmsg.DescribeLogDirsResponse)
		resp.ErrorCode = kafka.CodeOf(err)
		return ready(resp)
	}
	return func(context.Context) Response { return Response{Message: h.LogDirs(req)} }
}

// LogDirs returns the sizes of this node's disk and replicas.
func (h *Handlers) LogDirs(req *kmsg.DescribeLogDirsRequest) *kmsg.DescribeLogDirsResponse {
	resp := req.ResponseKind().(*kmsg.DescribeLogDirsResponse)
	dir := kmsg.NewDescribeLogDirsResponseDir()
	dir.Dir, dir.IsCordoned = h.dataDir(), h.cordoned()
	if total, usable, err := h.Volume(); err == nil {
		dir.TotalBytes, dir.UsableBytes = total, usable
	} else {
		h.Logger.Error("DescribeLogDirs: cannot read the size of the file system", "dir", dir.Dir, "error", err)
		dir.ErrorCode = kafka.CodeOf(err)
		resp.Dirs = append(resp.Dirs, dir)
		return resp
	}
	requested := requestedReplicas(req)
	for _, p := range h.sortedReplicas() {
		if requested != nil && !requested[topicIndex{p.Topic(), p.ID().Partition}] {
			continue
		}
		if n := len(dir.Topics); n == 0 || dir.Topics[n-1].Topic != p.Topic() {
			dir.Topics = append(dir.Topics, kmsg.DescribeLogDirsResponseDirTopic{Topic: p.Topic()})
		}
		t := &dir.Topics[len(dir.Topics)-1]
		t.Partitions = append(t.Partitions, kmsg.DescribeLogDirsResponseDirTopicPartition{Partition: p.ID().Partition, Size: p.Size()})
	}
	resp.Dirs = append(resp.Dirs, dir)
	return resp
}

func (h *Handlers) sortedReplicas() []*replica.Partition {
	all := h.Replicas.Partitions()
	slices.SortFunc(all, func(a, b *replica.Partition) int {
		return cmp.Or(strings.Compare(a.Topic(), b.Topic()), cmp.Compare(a.ID().Partition, b.ID().Partition))
	})
	return all
}

// requestedReplicas returns the replicas that the request names; nil means all.
func requestedReplicas(req *kmsg.DescribeLogDirsRequest) map[topicIndex]bool {
	if req.Topics == nil {
		return nil
	}
	requested := map[topicIndex]bool{}
	for i := range req.Topics {
		for _, p := range req.Topics[i].Partitions {
			requested[topicIndex{req.Topics[i].Topic, p}] = true
		}
	}
	return requested
}
