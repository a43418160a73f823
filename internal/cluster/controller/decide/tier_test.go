package decide

import (
	"fmt"
	"strings"
	"testing"

	"github.com/cockroachdb/datadriven"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	pb "chronik/internal/cluster/metadata/metadatapb"
)

func parseTier(t *testing.T, text string) metadata.Tier {
	offsets, manifest, _ := strings.Cut(text, "/")
	start, end, _ := strings.Cut(offsets, "-")
	tier := metadata.Tier{Start: kafka.Offset(number(t, start)), End: kafka.Offset(number(t, end))}
	if manifest != "" {
		tier.Manifest[0] = byte(number(t, manifest))
	}
	return tier
}

// parseChangeTier reads a change of a tier. Leader epoch and base are the current ones unless they
// are given.
func (w *script) parseChangeTier(t *testing.T, d *datadriven.TestData) metadata.ChangeTier {
	var id, partition, base, leaderEpoch int
	var to string
	d.ScanArgs(t, "id", &id)
	d.ScanArgs(t, "to", &to)
	d.MaybeScanArgs(t, "partition", &partition)
	c := metadata.ChangeTier{Partition: kafka.TopicPartition{Topic: topicID(id), Partition: int32(partition)}, Tier: parseTier(t, to)}
	if p := w.s.Image.Partition(c.Partition); p != nil {
		if c.LeaderEpoch = p.LeaderEpoch; p.Tier != nil {
			c.Base = p.Tier.Manifest
		}
	}
	if d.MaybeScanArgs(t, "leader-epoch", &leaderEpoch) {
		c.LeaderEpoch = kafka.LeaderEpoch(leaderEpoch)
	}
	if d.MaybeScanArgs(t, "base", &base) {
		c.Base = [16]byte{byte(base)}
	}
	return c
}

func tierText(m *pb.Tier) string {
	text := fmt.Sprintf("%d-%d", m.GetStart(), m.GetEnd())
	if len(m.GetManifest()) > 0 {
		text += fmt.Sprintf("/%d", m.GetManifest()[0])
	}
	if m.GetGeneration() > 0 {
		text += fmt.Sprintf(" generation=%d", m.GetGeneration())
	}
	return text
}

// showTiers prints the tiers, the objects that forks need, and the dropped tiers.
func (w *script) showTiers() string {
	var out strings.Builder
	ids := map[kafka.TopicID]string{}
	for topic := range w.s.Image.Topics() {
		ids[topic.ID] = topic.Name
		for p := range topic.Partitions.All() {
			if p.Tier != nil {
				fmt.Fprintf(&out, "%s-%d tier=%s partition-epoch=%d\n", topic.Name, p.Index, tierText(metadata.TierMessage(p.Tier)), p.PartitionEpoch)
			}
		}
	}
	for d := range w.s.Image.DroppedTiers() {
		ids[d.Topic] = d.Name
		fmt.Fprintf(&out, "dropped %s\n", d.Name)
	}
	for n := range 10 {
		id := topicID(n)
		for partition := range int32(3) {
			for _, r := range w.s.Image.SharesOf(kafka.TopicPartition{Topic: id, Partition: partition}) {
				fmt.Fprintf(&out, "a fork needs offsets %d to %d of %s-%d\n", r.Start, r.End, ids[id], partition)
			}
		}
	}
	return out.String()
}
