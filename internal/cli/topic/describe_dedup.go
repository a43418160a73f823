package topic

import (
	"cmp"
	"context"
	"encoding/json"
	"fmt"
	"slices"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
)

// windowRow is a partition's deduplication window.
type windowRow struct {
	kafkaapi.DedupStatus
	Err string `json:"error,omitempty"` // why the other fields are not known
}

// addWindows requests the deduplication windows from the leaders of each topic that has them.
func addWindows(ctx context.Context, a admin.Client, topics []topicDescription) {
	for i := range topics {
		t := &topics[i]
		if !config.NamesDedupHeader(t.Config) {
			continue
		}
		for _, leader := range lists.Set(lists.Map(t.Partitions, func(p partitionRow) int32 { return p.Leader })) {
			if leader >= 0 {
				t.Windows = append(t.Windows, windowsAt(ctx, a, leader, t)...)
			}
		}
		slices.SortFunc(t.Windows, func(a, b windowRow) int { return cmp.Compare(a.Partition, b.Partition) })
	}
}

func windowsAt(ctx context.Context, a admin.Client, leader int32, t *topicDescription) (rows []windowRow) {
	ctx, cancel := context.WithTimeout(ctx, storagePatience)
	defer cancel()
	configs, err := a.On(kafka.BrokerID(leader)).Configs(ctx, admin.Topic, []string{t.Name}, kafkaapi.DedupStatusKey)
	if err == nil {
		err = configs[0].Err
	}
	if err == nil {
		err = json.Unmarshal([]byte(cmp.Or(configs[0].Value(kafkaapi.DedupStatusKey), "[]")), &rows)
	}
	for _, p := range t.Partitions {
		if err != nil && p.Leader == leader {
			row := windowRow{Err: fmt.Sprintf("broker %d does not say: %v", leader, err)}
			row.Partition = p.Partition
			rows = append(rows, row)
		}
	}
	return rows
}

func printWindows(p *output.Lines, t topicDescription) {
	if len(t.Windows) == 0 {
		return
	}
	var rows [][]string
	var notes []string
	withoutIDs := 0
	for _, w := range t.Windows {
		covers := "idle"
		if w.CoversSeconds > 0 {
			covers = human.Seconds(w.CoversSeconds)
		}
		if w.Err == "" {
			rows = append(rows, output.Row(w.Partition, w.Dropped, human.Count(w.Offsets, "offset"), covers))
		}
		if w.NoIDs {
			withoutIDs++
		}
		if note := cmp.Or(w.Err, w.Short); note != "" {
			notes = append(notes, fmt.Sprintf("partition %d: %s", w.Partition, note))
		}
	}
	if withoutIDs > 0 {
		notes = append(notes, fmt.Sprintf("in %s, no record in the window has the header; check %s and its case",
			human.Count(withoutIDs, "partition"), config.DedupHeaderKey))
	}
	p.Printf("")
	p.Table([]string{"PARTITION", "DUPLICATES DROPPED", "WINDOW", "AT THE PRESENT RATE"}, rows)
	for _, note := range notes {
		p.Printf("%s", note)
	}
}
