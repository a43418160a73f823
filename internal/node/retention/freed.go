package retention

import (
	"context"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/node/admin"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/storage/reclaim"
)

// measureFreed asks each replica what its own segments and disk make of the deletion.
func measureFreed(ctx context.Context, c admin.Client, changes map[string]Change, all map[admin.Partition]*partition) {
	questions := map[kafka.BrokerID]kafkaapi.Starts{}
	asked := map[admin.Partition]*partition{}
	for name, p := range all {
		switch loss := changes[name.Topic].in(p); {
		case loss.AtMost || p.local == 0 || p.err != nil:
		case changes[name.Topic].After == nil && loss.Records == loss.Of:
			p.relief.Freed = p.local
		case loss.Records > 0:
			asked[name] = p
			for _, replica := range p.replicas {
				node := kafka.BrokerID(replica)
				if questions[node] == nil {
					questions[node] = kafkaapi.Starts{}
				}
				propose(questions[node], name, p.start+loss.Records)
			}
		}
	}
	answers := peer.AskAll(questions, func(node kafka.BrokerID, starts kafkaapi.Starts) kafkaapi.Reliefs {
		req := kmsg.NewPtrDescribeLogDirsRequest()
		req.Topics = []kmsg.DescribeLogDirsRequestTopic{} // no sizes
		starts.AddTo(req)
		resp, err := c.On(node).Request(ctx, req)
		if err != nil {
			return nil
		}
		return kafkaapi.Foreseen[kafkaapi.Reliefs](&resp.(*kmsg.DescribeLogDirsResponse).UnknownTags)
	})
	for name, p := range asked {
		p.relief = worstRelief(name, p.replicas, answers)
	}
}

func propose(starts kafkaapi.Starts, name admin.Partition, start int64) {
	if starts[name.Topic] == nil {
		starts[name.Topic] = map[int32]kafka.Offset{}
	}
	starts[name.Topic][name.Index] = kafka.Offset(start)
}

// worstRelief promises nothing if a replica has not answered.
func worstRelief(
	name admin.Partition, replicas []int32, answers map[kafka.BrokerID]kafkaapi.Reliefs,
) (worst reclaim.Forecast) {
	for i, node := range replicas {
		r := answers[kafka.BrokerID(node)][name.Topic][name.Index]
		if i == 0 || r.Freed < worst.Freed {
			worst.Freed = r.Freed
		}
		worst.Stuck = max(worst.Stuck, r.Stuck)
		worst.Late = worst.Late || r.Late
	}
	return worst
}

// whens are the values of FreedWhen, from the earliest to the latest.
var whens = []string{
	"within 10 s on a disk that is short of space, and within minutes on others",
	"within 10 s on a disk that is short of space, and within an hour on others",
	"within an hour",
}

// freedWhen returns the latest time of all partitions, so that it holds for their sum too.
func freedWhen(
	ctx context.Context, c admin.Client, changes map[string]Change, all map[admin.Partition]*partition,
) string {
	latest := -1
	for name, p := range all {
		switch change := changes[name.Topic]; {
		case p.relief.Freed == 0:
		case p.relief.Late:
			latest = 2
		case change.After == nil && change.in(p).Records == p.end-p.start:
			latest = max(latest, 0)
		default:
			latest = max(latest, 1)
		}
	}
	if latest < 0 {
		return ""
	}
	return whens[latest] + undoClause(ctx, c)
}

// undoClause describes the effect of backup.keep.ms. It is empty if deletions cannot be undone, or
// the user cannot find that out.
func undoClause(ctx context.Context, c admin.Client) string {
	defaults, err := c.Config(ctx, admin.Broker, "")
	if err != nil {
		return ""
	}
	millis, _ := strconv.ParseInt(strings.TrimSpace(defaults.Value(metadata.KeepKey)), 10, 64) // 0 is the default
	if millis <= 0 {
		return ""
	}
	return " (records with a backup are uploaded first unless uploads are stuck, and stay in the bucket for " +
		human.Seconds(float64(millis)/1000) + ", or while a fork uses them)"
}
