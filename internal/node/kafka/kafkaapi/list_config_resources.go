package kafkaapi

import (
	"context"
	"slices"
	"strconv"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// listedResources are the resource types that a request without types returns.
var listedResources = []int8{int8(kmsg.ConfigResourceTypeTopic), int8(kmsg.ConfigResourceTypeBroker), int8(kmsg.ConfigResourceTypeBrokerLogger),
	int8(kmsg.ConfigResourceTypeClientMetrics), int8(kmsg.ConfigResourceTypeGroupConfig)}

// listConfigResources (key 74) returns the topics, the brokers, and the groups and client metrics
// subscriptions with a configuration.
//
//	0   client metrics only (KIP-714)
//	1   other types (KIP-1142)
func (h *Handlers) listConfigResources(_ context.Context, r *Request, req *kmsg.ListConfigResourcesRequest, resp *kmsg.ListConfigResourcesResponse) {
	if err := r.access.checkCluster(acl.DescribeConfigs); err != nil {
		resp.ErrorCode = kafka.CodeOf(err)
		return
	}
	types := req.ResourceTypes
	switch {
	case r.Version == 0:
		types = []int8{int8(kmsg.ConfigResourceTypeClientMetrics)}
	case len(types) == 0:
		types = listedResources
	}
	for _, t := range types {
		if !slices.Contains(listedResources, t) {
			resp.ErrorCode = kafka.ErrUnsupportedVersion.Code
			return
		}
	}
	img := h.Store.Image()
	for _, t := range slices.Compact(slices.Sorted(slices.Values(types))) {
		for _, name := range configResources(img, kmsg.ConfigResourceType(t)) {
			row := kmsg.NewListConfigResourcesResponseConfigResource()
			row.Name, row.Type = name, t
			resp.ConfigResources = append(resp.ConfigResources, row)
		}
	}
}

func configResources(img *metadata.Image, t kmsg.ConfigResourceType) []string {
	var names []string
	switch t {
	case kmsg.ConfigResourceTypeTopic:
		for topic := range img.Topics() {
			names = append(names, topic.Name)
		}
	case kmsg.ConfigResourceTypeBroker, kmsg.ConfigResourceTypeBrokerLogger:
		for b := range img.Brokers() {
			names = append(names, strconv.Itoa(int(b.ID)))
		}
	case kmsg.ConfigResourceTypeGroupConfig, kmsg.ConfigResourceTypeClientMetrics:
		for r := range img.ConfiguredResources() {
			if r.Type == metadata.ResourceType(t) && len(img.Config(r)) > 0 {
				names = append(names, r.Name)
			}
		}
	}
	return names
}
