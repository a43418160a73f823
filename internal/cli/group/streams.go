package group

import (
	"context"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/cli/connect"
)

// describeStreams asks the coordinators that have listed the groups: franz-go does not route this
// request.
func describeStreams(
	ctx context.Context, client *kgo.Client, names []string, listed map[string]groupRow,
	all *[]groupDescription, owners map[string]partitionOwners,
) error {
	if len(names) == 0 {
		return nil
	}
	topics, err := kadm.NewClient(client).ListTopics(ctx)
	if err != nil {
		return fmt.Errorf("topics of streams groups: %w", err)
	}
	var failed []error
	for _, name := range slices.Compact(slices.Sorted(slices.Values(names))) {
		req, coordinator := kmsg.NewPtrStreamsGroupDescribeRequest(), listed[name].Coordinator
		req.Groups = []string{name}
		resp, err := req.RequestWith(ctx, client.Broker(int(coordinator)))
		if err == nil && len(resp.Groups) != 1 {
			err = fmt.Errorf("the response has %d groups", len(resp.Groups))
		} else if err == nil {
			err = connect.BrokerError(resp.Groups[0].ErrorCode, resp.Groups[0].ErrorMessage)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("describe group %s: %w", name, err))
			continue
		}
		d, assigned := streamsGroup(&resp.Groups[0], topics)
		d.Coordinator = coordinator
		*all, owners[name] = append(*all, d), assigned
	}
	return errors.Join(failed...)
}

// streamsGroup gives each member the partitions that its active tasks read.
func streamsGroup(g *kmsg.StreamsGroupDescribeResponseGroup, topics kadm.TopicDetails) (groupDescription, partitionOwners) {
	d := groupDescription{Group: g.Group, Type: "streams", State: g.State, Epoch: &g.Epoch, Members: []memberRow{}}
	if d.Protocol = "sticky"; g.AssignorName != nil { // brokers with only version 0 have no other
		d.Protocol = *g.AssignorName
	}
	inputs, assigned := map[string][]string{}, partitionOwners{}
	if g.Topology != nil {
		for _, s := range g.Topology.Subtopologies {
			inputs[s.SubtopologyID] = s.SourceTopics
			for _, t := range s.RepartitionSourceTopics {
				inputs[s.SubtopologyID] = append(inputs[s.SubtopologyID], t.Topic)
			}
		}
	}
	for _, m := range g.Members {
		row := memberRow{ID: m.MemberID, Client: m.ClientID, Host: m.ClientHost, Epoch: &m.MemberEpoch}
		if m.InstanceID != nil {
			row.Instance = *m.InstanceID
		}
		for _, tasks := range m.Assignment.ActiveTasks {
			for _, topic := range inputs[tasks.SubtopologyID] {
				// Merged topics may differ in their numbers of partitions.
				read := slices.DeleteFunc(slices.Clone(tasks.Partitions), func(p int32) bool { return int(p) >= len(topics[topic].Partitions) })
				row.Partitions += len(read)
				assigned.add(topic, read, m.MemberID)
			}
		}
		d.Members = append(d.Members, row)
	}
	return d, assigned
}
