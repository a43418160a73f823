package admin

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/kafka/kafkaapi"
)

// consequences says what the loss of records means in each topic that has a coordinator.
var consequences = map[string]string{
	kafka.OffsetsTopic: "Groups in that partition return to their last intact commit, and read records again. " +
		"A group without one starts like a new group. Deleted groups and offsets may come back, " +
		"and offsets of a transaction whose outcome may be lost count as aborted",
	kafka.TransactionStateTopic: "Producers whose transactional ID has no later record there are fenced, and must be " +
		"restarted. Their unfinished transactions are aborted, even if their commit was acknowledged. Afterwards, " +
		"run 'chronik txn find-hanging', and abort what it lists",
	metadata.SchemasTopic: "Schemas and settings in those records are gone, and deleted ones may come back. " +
		"No ID is assigned again: new IDs continue above the next million",
}

// stillServes is the advice for damage that was found after the partition was loaded.
const stillServes = "If the partition was loaded before the damage was found, it still serves its complete state " +
	"from memory, which this command or a restart discards. In that case, first save the output of " +
	"'chronik group describe --json' or 'chronik schema export', and let open transactions end"

// Losses are the damaged partitions of an internal topic, sorted.
type Losses []Loss

// Loss has the records of a partition that no replica has intact.
type Loss struct {
	kafkaapi.Damage
	leader kafka.BrokerID
}

func (l Loss) end() int64 { return int64(replica.EndOf(l.Lost)) }

// Losses asks the leaders of the selected partitions what [Client.AcceptLosses] would give up. It
// returns nil unless the topic is internal and damaged, and an error if a leader would refuse.
func (c Client) Losses(ctx context.Context, name string, ends Ends) (all Losses, err error) {
	if consequences[name] == "" {
		return nil, nil
	}
	topic, err := c.deletable(ctx, name)
	if err != nil {
		return nil, err
	}
	leaders := map[kafka.BrokerID]bool{}
	for _, p := range topic.Partitions {
		if _, selected := ends.Of(p.Partition); !selected {
			continue
		}
		if p.Leader < 0 {
			return nil, &Error{kafka.ErrLeaderNotAvailable.Code, fmt.Sprintf("%[1]s has no leader; start its "+
				"replicas. If all of them are damaged, run 'chronik cluster elect --unclean %[1]s' first",
				Partition{name, p.Partition})}
		}
		leaders[kafka.BrokerID(p.Leader)] = true
	}
	for _, leader := range slices.Sorted(maps.Keys(leaders)) {
		d, err := c.On(leader).deletion(ctx, name)
		if d == nil {
			return nil, err
		}
		for _, damage := range d.Damage {
			end, selected := ends.Of(damage.Partition)
			loss, partition := Loss{damage, leader}, Partition{name, damage.Partition}
			switch {
			case !selected:
				continue
			case damage.ErrorCode != 0:
				return nil, &Error{damage.ErrorCode,
					fmt.Sprintf("%s: %s", partition, kafka.OrEmpty(damage.ErrorMessage))}
			case end != Latest && end < loss.end():
				return nil, &Error{kafka.ErrOffsetOutOfRange.Code,
					fmt.Sprintf("the damage in %s ends at offset %d, and can only be deleted as a whole",
						partition, loss.end())}
			}
			all = append(all, loss)
		}
	}
	slices.SortFunc(all, func(a, b Loss) int { return int(a.Partition - b.Partition) })
	return all, nil
}

// Describe returns sentences about the losses and their consequences.
func (all Losses) Describe(topic string) (lines []string) {
	var advice []string
	for _, l := range all {
		var ranges []string
		for _, r := range l.Lost {
			ranges = append(ranges, fmt.Sprintf("%d to %d", r.First, r.End-1))
		}
		what := "no record is lost; the log is rebuilt from its intact batches"
		if ranges != nil {
			what = fmt.Sprintf("no replica has the offsets %s; all other records stay", human.List(ranges, 10))
			advice = []string{consequences[topic], stillServes}
		}
		lines = append(lines, fmt.Sprintf("%s: %s", Partition{topic, l.Partition}, what))
	}
	return append(lines, advice...)
}

// AcceptLosses gives up the records that [Client.Losses] has returned. DeleteRecords can name only
// their end, so it asks for the losses again, and refuses if they have changed.
func (c Client) AcceptLosses(ctx context.Context, topic string, confirmed Losses) error {
	ends := Ends{}
	for _, l := range confirmed {
		ends[l.Partition] = Latest
	}
	fresh, err := c.Losses(ctx, topic, ends)
	if err != nil {
		return err
	}
	same := func(a, b Loss) bool { return a.Partition == b.Partition && slices.Equal(a.Lost, b.Lost) }
	if !slices.EqualFunc(fresh, confirmed, same) {
		return &Error{kafka.ErrPolicyViolation.Code,
			"the damage has changed since the preview, so nothing was deleted; run the command again"}
	}
	if c.DryRun {
		return nil
	}
	for _, l := range fresh {
		ends[l.Partition] = l.end()
		err = errors.Join(err, c.On(l.leader).deleteRecords(ctx, topic, []int32{l.Partition}, ends))
	}
	return err
}
