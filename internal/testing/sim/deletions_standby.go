package sim

import (
	"errors"
	"fmt"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/sim/fate"
)

// copyLimit is the time in which a change of a healthy cluster reaches its standby.
const copyLimit = time.Minute

// leaveBackup ends the backup of the topic plain, or for a while that of all topics, after a
// standby has copied its records and a deletion. The standby follows through the later rounds too.
func (d *deletions) leaveBackup() {
	l := d.plain()
	if !d.startStandby() {
		return
	}
	d.awaitOnStandby(l)
	d.deleteBelow(l, 10+d.rng.Int64N(20))
	d.awaitOnStandby(l)
	d.backup = false // the bucket loses the deleted records
	if d.oneIn(2) {
		d.setTopicKey(l, metadata.TopicBackupKey, "false")
		time.Sleep(copyLimit / 2)
		return
	}
	d.setBrokerKey(d.cluster, metadata.BackupKey, "false")
	time.Sleep(copyLimit / 2)
	d.checkStandby()
	d.write(l, 10, 0, 0)
	d.setBrokerKey(d.cluster, metadata.BackupKey, "true")
	d.awaitOnStandby(l)
}

func (d *deletions) startStandby() bool {
	p := *d.plan
	p.nodes = 3
	d.standby = d.another(&p, 1, clientsMax/2)
	d.standby.startNodes()
	return d.standby.converge("the standby") && d.setBrokerKey(d.standby, metadata.FollowsKey, d.newest().ClusterID())
}

// endStandby returns the clusters of the run.
func (d *deletions) endStandby() []*cluster {
	if d.standby == nil {
		return []*cluster{d.cluster}
	}
	d.standby.killNodes() // the check for a calm cluster would write to it
	d.standby.end()
	return []*cluster{d.cluster, d.standby}
}

// awaitOnStandby demands that all replicas of the standby have a log as the primary must.
func (d *deletions) awaitOnStandby(l *fatedLog) {
	d.onStandby(l, func(node int, numbers map[int64]int) error {
		if err := l.CheckRecords(fate.View{Node: node}, numbers); err != nil {
			return fmt.Errorf("the standby: %w", err)
		}
		return l.CheckStandby(node, numbers)
	})
}

// checkStandby demands that the standby's replicas are in sync, and have lost nothing by
// themselves.
func (d *deletions) checkStandby() {
	if d.standby == nil || !d.passing() {
		return
	}
	for _, l := range d.logs {
		d.onStandby(l, l.CheckStandby)
	}
	if d.passing() {
		d.standby.converge("the standby after the round")
	}
}

// onStandby demands that each replica of a log on the standby passes a check.
func (d *deletions) onStandby(l *fatedLog, check func(node int, numbers map[int64]int) error) {
	d.demand(copyLimit, func() error {
		p := d.standby.newest().Partition(l.id)
		if p == nil {
			return fmt.Errorf("the standby lacks the topic %s", l.Name)
		}
		for _, id := range p.Replicas {
			numbers, err := storedOn(d.standby.nodes[id-1], l)
			if err != nil {
				return fmt.Errorf("read %s from the standby's n%d: %w", l.Name, id, err)
			}
			if err := check(int(id), numbers); err != nil {
				return err
			}
		}
		return nil
	})
}

// storedOn returns the number of the record at each offset in a node's files. Those of a tiered log
// prove nothing, so they count as none.
func storedOn(n *node, l *fatedLog) (map[int64]int, error) {
	p := replicaOn(n, l)
	if p == nil {
		return nil, errors.New("it has no replica")
	}
	log, err := p.Log()
	numbers := map[int64]int{}
	var codecs record.Codecs
	start := p.LocalStart()
	for next := start; err == nil && !l.Tiered && next < p.LogEnd(); {
		var batches []byte
		batches, next, err = log.ReadCopy(nil, next, 1<<20, p.LogEnd(), true)
		for b, rest, _ := record.Next(batches); b != nil; b, rest, _ = record.Next(rest) {
			for r, err := range codecs.Records(b, 0) {
				if err != nil {
					return nil, err
				}
				if found := l.numbersIn(r.Value); len(found) == 1 && r.Offset >= start {
					numbers[int64(r.Offset)] = found[0]
				}
			}
		}
	}
	return numbers, err
}
