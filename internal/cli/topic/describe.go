package topic

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/tier"
)

// topicDescription is a topic in the output of `topic describe --json`.
type topicDescription struct {
	Name       string             `json:"name"`
	ID         string             `json:"id"`
	Config     map[string]string  `json:"config"`                 // the keys that are set on the topic itself
	ConfigErr  string             `json:"config_error,omitempty"` // why Config is not known
	NoEffect   map[string]string  `json:"no_effect,omitempty"`    // why a key in Config has no effect, by key
	Partitions []partitionRow     `json:"partitions"`
	ForkOf     string             `json:"fork_of,omitempty"`
	Storage    []tier.Description `json:"storage,omitempty"` // only for partitions with remote storage
	Windows    []windowRow        `json:"dedup,omitempty"`   // only with chronik.dedup.header
}

type partitionRow struct {
	Partition   int32   `json:"partition"`
	Leader      int32   `json:"leader"`
	LeaderEpoch int32   `json:"leader_epoch"`
	Replicas    []int32 `json:"replicas"`
	ISR         []int32 `json:"isr"`
	Start       int64   `json:"start_offset"` // Start and End are -1 if the partition has no leader
	End         int64   `json:"end_offset"`
	Target      []int32 `json:"target,omitempty"` // the replicas after the reassignment in progress
	Placed      bool    `json:"placed,omitempty"` // an operator has chosen the replicas
}

func newDescribe(c *connect.Flags) *cobra.Command {
	cmd := &cobra.Command{
		Use:     "describe NAME...",
		Short:   "Show configuration, partitions, leaders and offsets of topics",
		Example: "  chronik topic describe orders\n  chronik topic describe orders --json",
		Args:    cobra.MinimumNArgs(1),
		RunE: func(cmd *cobra.Command, names []string) error {
			return c.WithClient(cmd, func(ctx context.Context, client *kgo.Client) error {
				all, err := describeTopics(ctx, client, names)
				if all == nil {
					return err
				}
				err = errors.Join(err, addPlaced(ctx, admin.Over(client), all))
				addStorage(ctx, admin.Over(client), all)
				addWindows(ctx, admin.Over(client), all)
				if c.JSON {
					return errors.Join(output.JSON(cmd.OutOrStdout(), all), err)
				}
				for _, t := range all {
					err = errors.Join(printTopic(cmd, t), err)
				}
				return err
			})
		},
	}
	c.AddJSON(cmd)
	return cmd
}

// describeTopics describes topics. If a part of a description is missing, it returns an error along
// with the rest.
func describeTopics(ctx context.Context, client *kgo.Client, names []string) ([]topicDescription, error) {
	adm, a := kadm.NewClient(client), admin.Over(client)
	details, err := adm.ListTopicsWithInternal(ctx, names...)
	if err != nil {
		return nil, err
	}
	for _, t := range details.Sorted() {
		if t.Err != nil {
			return nil, connect.TopicError("describe", t.Topic, t.Err, "")
		}
	}
	patient, cancel := fetch.WithPatience(ctx)
	defer cancel()
	logs, err := a.Ranges(patient, names...)
	if err != nil {
		return nil, err
	}
	req := admin.ConfigsRequest(admin.Topic, details.Names())
	req.IncludeDocumentation = true // marks the keys that have no effect in chronik
	configs, err := a.DescribeConfigs(ctx, req)
	if err != nil {
		return nil, err
	}
	moving, err := adm.ListPartitionReassignments(ctx, details.TopicsSet())
	if err != nil && !errors.Is(err, kerr.UnsupportedVersion) && !errors.Is(err, kerr.ClusterAuthorizationFailed) {
		return nil, err
	}
	var all []topicDescription
	var unknown fetch.UnknownOffsets
	for i, t := range details.Sorted() {
		d := topicDescription{Name: t.Topic, ID: kafkaID(t.ID), Config: map[string]string{}, NoEffect: map[string]string{}}
		for _, p := range t.Partitions.Sorted() {
			l := logs.Log(t.Topic, p.Partition)
			if l.Err != nil {
				unknown.Add(t.Topic, p.Partition, l.Err)
			}
			var target []int32
			if m, ok := moving[t.Topic][p.Partition]; ok {
				target = slices.DeleteFunc(slices.Clone(m.Replicas), func(id int32) bool { return slices.Contains(m.RemovingReplicas, id) })
			}
			d.Partitions = append(d.Partitions, partitionRow{
				p.Partition, p.Leader, p.LeaderEpoch, api.OrEmpty(p.Replicas), api.OrEmpty(p.ISR), l.Start, l.End, target, false,
			})
		}
		if err := configs[i].Err; err != nil {
			d.ConfigErr = err.Error()
		}
		for _, c := range configs[i].Keys {
			if c.Source != kmsg.ConfigSourceDynamicTopicConfig || c.Value == nil {
				continue
			}
			d.Config[c.Name] = *c.Value
			if c.Documentation == nil { // old brokers send no documentation
				continue
			}
			if why, ok := strings.CutPrefix(*c.Documentation, config.NoEffectHere); ok {
				d.NoEffect[c.Name] = strings.TrimSuffix(why, ".")
			}
		}
		all = append(all, d)
	}
	return all, unknown.Err()
}

func printTopic(cmd *cobra.Command, t topicDescription) error {
	p := &output.Lines{W: cmd.OutOrStdout()}
	fork := ""
	if t.ForkOf != "" {
		fork = "  forked from " + t.ForkOf
	}
	p.Printf("%s  id %s%s", t.Name, t.ID, fork)
	if t.ConfigErr != "" {
		p.Printf("  configuration unknown: %s", t.ConfigErr)
	}
	for _, k := range slices.Sorted(maps.Keys(t.Config)) {
		note := ""
		if why := t.NoEffect[k]; why != "" {
			note = "  (no effect: " + why + ")"
		}
		p.Printf("  %s=%s%s", k, shortConfig(t.Config[k]), note)
	}
	head := []string{"PARTITION", "LEADER", "EPOCH", "REPLICAS", "ISR", "START", "END", "RECORDS"}
	if slices.ContainsFunc(t.Partitions, func(p partitionRow) bool { return p.Target != nil }) {
		head = append(head, "MOVES TO")
	}
	var rows [][]string
	for _, p := range t.Partitions {
		leader, offsets := "none", "-"
		if p.Leader >= 0 {
			leader = strconv.Itoa(int(p.Leader))
		}
		if p.End >= 0 {
			offsets = strconv.FormatInt(p.End-p.Start, 10)
		}
		rows = append(rows, output.Row(p.Partition, leader, p.LeaderEpoch, output.IDs(p.Replicas),
			output.IDs(p.ISR), output.Offset(p.Start), output.Offset(p.End),
			offsets, output.IDs(p.Target)))
	}
	p.Table(head, rows)
	var placed []int32
	for _, row := range t.Partitions {
		if row.Placed {
			placed = append(placed, row.Partition)
		}
	}
	if len(placed) > 0 {
		p.Printf("placed by an operator, until 'chronik cluster release %s': partitions %s", t.Name, output.IDs(placed))
	}
	printStorage(p, t)
	printWindows(p, t)
	return p.Err
}

// addPlaced marks the partitions whose replicas an operator has chosen. A topic without the key
// that lists them is no error: other Kafka brokers do not know it, and the description already
// reports a missing permission.
func addPlaced(ctx context.Context, a admin.Client, topics []topicDescription) error {
	names := lists.Map(topics, func(t topicDescription) string { return t.Name })
	configs, err := a.Configs(ctx, admin.Topic, names, kafkaapi.PlacedKey)
	if err != nil {
		return fmt.Errorf("ask which partitions were placed manually: %w", err)
	}
	for n, t := range topics {
		var placed []int32
		if err := json.Unmarshal([]byte(cmp.Or(configs[n].Value(kafkaapi.PlacedKey), "[]")), &placed); err != nil {
			return fmt.Errorf("decode the list of manually placed partitions of %s: %w", t.Name, err)
		}
		for i, p := range t.Partitions {
			_, t.Partitions[i].Placed = slices.BinarySearch(placed, p.Partition)
		}
	}
	return nil
}

// storagePatience limits the wait for one leader's report on tiered storage.
const storagePatience = 5 * time.Second

// addStorage requests the state of tiered storage from the leaders of each topic that has it.
// Other Kafka brokers do not report it.
func addStorage(ctx context.Context, a admin.Client, topics []topicDescription) {
	for i := range topics {
		t := &topics[i]
		if _, tiered := t.Config[metadata.RemoteStorageKey]; !tiered {
			continue
		}
		leaders := map[int32]bool{}
		for _, p := range t.Partitions {
			if p.Leader < 0 || leaders[p.Leader] {
				continue
			}
			leaders[p.Leader] = true
			s, err := storageAt(ctx, a, p.Leader, t.Name)
			if err != nil {
				s.Partitions = unknownStorage(t, p.Leader, err)
			}
			t.ForkOf = cmp.Or(s.ForkOf, t.ForkOf)
			t.Storage = append(t.Storage, s.Partitions...)
		}
		slices.SortFunc(t.Storage, func(a, b tier.Description) int { return int(a.Partition - b.Partition) })
	}
}

// unknownStorage describes the partitions of a leader that does not respond.
func unknownStorage(t *topicDescription, leader int32, err error) []tier.Description {
	var all []tier.Description
	for _, p := range t.Partitions {
		if p.Leader == leader {
			all = append(all, tier.Description{
				Partition: p.Partition,
				Waits:     fmt.Sprintf("unknown, because broker %d does not respond: %v", leader, err), Failing: true,
			})
		}
	}
	return all
}

func storageAt(ctx context.Context, a admin.Client, broker int32, topic string) (s kafkaapi.TierStatus, err error) {
	ctx, cancel := context.WithTimeout(ctx, storagePatience)
	defer cancel()
	configs, err := a.On(kafka.BrokerID(broker)).Configs(ctx, admin.Topic, []string{topic}, kafkaapi.TierStatusKey)
	if err != nil {
		return s, err
	}
	return s, json.Unmarshal([]byte(cmp.Or(configs[0].Value(kafkaapi.TierStatusKey), "{}")), &s)
}

func printStorage(p *output.Lines, t topicDescription) {
	if len(t.Storage) == 0 {
		return
	}
	var rows [][]string
	for _, d := range t.Storage {
		waits, bucket := "-", "-"
		if d.Objects > 0 {
			bucket = fmt.Sprintf("%d to %d", d.Start, d.BucketEnd)
		}
		switch {
		case d.WaitingBytes > 0:
			waits = human.Size(d.WaitingBytes) + ": " + d.Waits
		case d.Waits != "":
			waits = d.Waits
		}
		rows = append(rows, output.Row(d.Partition, bucket, human.Size(d.BucketBytes), d.Objects,
			fmt.Sprintf("%d to %d", d.LocalStart, d.End), human.Size(d.LocalBytes), waits))
	}
	p.Printf("")
	p.Table([]string{"PARTITION", "IN THE BUCKET", "SIZE", "OBJECTS", "ON THE LEADER", "SIZE", "NOT UPLOADED"}, rows)
}
