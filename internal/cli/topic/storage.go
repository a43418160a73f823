package topic

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/remote/tier"
)

// storagePatience limits the time to wait for one leader.
const storagePatience = 5 * time.Second

// addStorage requests the state of tiered storage from the leaders of each topic that has it.
// Leaders of older releases know nothing about it.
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
			waits = output.Size(d.WaitingBytes) + ": " + d.Waits
		case d.Waits != "":
			waits = d.Waits
		}
		rows = append(rows, output.Row(d.Partition, bucket, output.Size(d.BucketBytes), d.Objects,
			fmt.Sprintf("%d to %d", d.LocalStart, d.End), output.Size(d.LocalBytes), waits))
	}
	p.Printf("")
	p.Table([]string{"PARTITION", "IN THE BUCKET", "SIZE", "OBJECTS", "ON THE LEADER", "SIZE", "NOT UPLOADED"}, rows)
}
