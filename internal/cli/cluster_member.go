package cli

import (
	"context"
	"errors"
	"maps"
	"slices"
	"strconv"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
)

// alterMember sets configuration keys of a node, or removes the keys without a value. It sends the
// request to any node, because the configured node may be down.
func (c *clusterFlags) alterMember(cmd *cobra.Command, id int32, values map[string]string) error {
	resource := kmsg.NewIncrementalAlterConfigsRequestResource()
	resource.ResourceType, resource.ResourceName = kmsg.ConfigResourceTypeBroker, strconv.Itoa(int(id))
	for _, name := range slices.Sorted(maps.Keys(values)) {
		change := kmsg.NewIncrementalAlterConfigsRequestResourceConfig()
		change.Name, change.Op = name, kmsg.IncrementalAlterConfigOpDelete
		if value := values[name]; value != "" {
			change.Op, change.Value = kmsg.IncrementalAlterConfigOpSet, &value
		}
		resource.Configs = append(resource.Configs, change)
	}
	req := kmsg.NewPtrIncrementalAlterConfigsRequest()
	req.Resources = append(req.Resources, resource)
	return c.asking(cmd, func(ctx context.Context, client *kgo.Client) error {
		if _, err := kadm.NewClient(client).BrokerMetadata(ctx); err != nil {
			return err
		}
		err := errors.New("no node is known")
		for _, b := range client.DiscoveredBrokers() {
			var resp kmsg.Response
			if resp, err = b.Request(ctx, req); err == nil {
				answer := resp.(*kmsg.IncrementalAlterConfigsResponse).Resources[0]
				return refusedBy(answer.ErrorCode, answer.ErrorMessage)
			}
		}
		return err
	})
}
