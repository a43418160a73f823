package standby

import (
	"chronik/internal/base/kafka"
	"chronik/internal/remote/restore"
)

// A topic that leaves the followed cluster's backup is withdrawn (metadata.Image.Withdrawn). That
// is no deletion: it is what an operator does when a partition is offline, and this cluster may
// then have the only copy. So its logs stay, and are reported as kept. They still take what the
// bucket has of them, but do not count as behind, stuck or different, and no discard touches them.

// keptLog returns what this node has of a withdrawn partition; nil if nothing. The result is
// remembered, because finding the last timestamp reads the log.
func (r *reader) keptLog(p *led) *restore.KeptLog {
	start, end := p.LocalStart(), p.LogEnd()
	if !p.withdrawn || start >= end {
		return nil
	}
	if known := r.kept[p.ID()]; known != nil && known.Start == start && known.End == end && known.Last > 0 {
		return known
	}
	kept := &restore.KeptLog{Start: start, End: end}
	if l, err := p.Log(); err == nil { // after an error the time is unknown, and the next poll tries again
		if last, found, err := l.MaxTimestamp(); found && err == nil {
			kept.Last = last.Timestamp
		}
	}
	return kept
}

// keptLogs returns the logs of withdrawn topics that have records, according to their leaders.
func keptLogs(nodes []*NodeStatus) restore.KeptLogs {
	all := map[kafka.TopicPartition]*restore.KeptLog{}
	for id, p := range leaders(nodes) {
		if p.Kept != nil {
			all[id] = p.Kept
		}
	}
	return all
}
