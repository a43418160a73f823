package web

import (
	"context"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/admin"
)

// Admin returns a client that administers the cluster with the permissions of the request's client,
// and changes nothing in a dry run. Commands run the same code over a Kafka client, so this client
// routes as that one does: offsets come from the leaders, and a node's configuration from that
// node. Other routed requests run on this node, so a caller must find coordinators itself.
func (r *Request) Admin() admin.Client {
	return admin.Client{Send: r.send, DryRun: r.DryRun, Timeout: ChangeMax, Codecs: r.Client.Node.Codecs}
}

func (r *Request) send(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if node != admin.Routed {
		return r.Client.Call(ctx, node, req)
	}
	switch req := req.(type) {
	case *kmsg.ListOffsetsRequest:
		return r.listAtLeaders(ctx, req)
	case *kmsg.DescribeConfigsRequest:
		if described, ok := describedNode(req); ok {
			return r.Client.Call(ctx, described, req)
		}
	}
	return r.Client.Call(ctx, r.node.NodeID, req)
}

// describedNode returns the node whose configuration is all that a request asks for.
func describedNode(req *kmsg.DescribeConfigsRequest) (_ kafka.BrokerID, ok bool) {
	if len(req.Resources) != 1 || req.Resources[0].ResourceType != admin.Broker {
		return 0, false
	}
	id, err := strconv.ParseInt(req.Resources[0].ResourceName, 10, 32)
	return kafka.BrokerID(id), err == nil
}

// listAtLeaders splits a request by leaders. It stops at the first one that does not respond.
func (r *Request) listAtLeaders(ctx context.Context, req *kmsg.ListOffsetsRequest) (kmsg.Response, error) {
	img, byLeader := r.node.Metadata.Image(), map[kafka.BrokerID][]kmsg.ListOffsetsRequestTopic{}
	for _, t := range req.Topics {
		for i, p := range t.Partitions {
			if topic := img.Topic(t.Topic); topic != nil && topic.Partitions.At(p.Partition) != nil {
				leader := topic.Partitions.At(p.Partition).Leader
				byLeader[leader] = append(byLeader[leader], kmsg.ListOffsetsRequestTopic{Topic: t.Topic, Partitions: t.Partitions[i : i+1]})
			}
		}
	}
	all, part := kmsg.NewPtrListOffsetsResponse(), *req
	for leader, topics := range byLeader {
		part.Topics = topics
		resp, err := r.Client.Call(ctx, leader, &part)
		if err != nil {
			return all, err
		}
		all.Topics = append(all.Topics, resp.(*kmsg.ListOffsetsResponse).Topics...)
	}
	return all, nil
}
