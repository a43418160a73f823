package admin

import (
	"context"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
)

// growthWait limits the sample in which GrowthNote looks for a key.
const growthWait = 3 * time.Second

// GrowthNote returns a warning if more partitions would move a topic's keys, and otherwise "".
func (c Client) GrowthNote(ctx context.Context, g Growth) string {
	ctx, cancel := context.WithTimeout(ctx, growthWait)
	defer cancel()
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &g.Topic}}
	resp, err := req.RequestWith(ctx, c)
	if err != nil || len(resp.Topics) != 1 || resp.Topics[0].ErrorCode != 0 || len(resp.Topics[0].Partitions) >= int(g.Count) {
		return "" // the change itself is refused
	}
	keyed := false
	err = c.SampleKeys(ctx, &resp.Topics[0], growthWait, func(int32, []byte) { keyed = true })
	if !keyed && err == nil {
		return ""
	}
	subject := g.Topic + " has records with keys."
	if !keyed {
		subject = fmt.Sprintf("%s may have records with keys (%v).", g.Topic, err)
	}
	stale := "compaction keeps its old value"
	own, failed := c.Configs(ctx, Topic, []string{g.Topic}, config.DedupHeaderKey)
	if failed == nil && own[0].Value(config.DedupHeaderKey) != "" {
		stale = "a record that is sent both before and after the change may be stored twice, in spite of " +
			config.DedupHeaderKey
	}
	return fmt.Sprintf("%s With %d partitions instead of %d, producers move many keys to another partition, while their old records stay. "+
		"Consumers may then get a key's records out of order, and %s. This cannot be undone",
		subject, g.Count, len(resp.Topics[0].Partitions), stale)
}
