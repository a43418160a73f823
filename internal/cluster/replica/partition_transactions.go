package replica

import (
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/storage/log"
)

// BeginTransactionCheck starts to verify that a producer may begin a transaction in this partition.
// The caller requests the coordinator's consent and passes the answer to EndTransactionCheck before
// the first batch is appended. It returns nil if the transaction is already open here, and
// NOT_LEADER_OR_FOLLOWER if this node does not lead.
func (p *Partition) BeginTransactionCheck(producer kafka.Producer, v2 bool) (*log.TransactionCheck, error) {
	if _, err := p.Bounds(kafka.NoLeaderEpoch); err != nil {
		return nil, err
	}
	if err := p.clientRefusal(); err != nil { // the transaction could not end in a fed partition
		return nil, err
	}
	return p.disk.BeginTransactionCheck(producer, v2)
}

// EndTransactionCheck completes the check with the coordinator's answer.
func (p *Partition) EndTransactionCheck(c *log.TransactionCheck, agreed bool) {
	p.disk.EndTransactionCheck(c, agreed)
}

// Producers returns the state of the partition's producers, or NOT_LEADER_OR_FOLLOWER if this node
// does not lead.
func (p *Partition) Producers() ([]log.ProducerState, error) {
	if _, err := p.Bounds(kafka.NoLeaderEpoch); err != nil {
		return nil, err
	}
	return p.ReplicaProducers()
}

// ReplicaProducers returns the state of the producers in this replica, which may be a follower.
func (p *Partition) ReplicaProducers() ([]log.ProducerState, error) {
	p.mu.Lock()
	err := p.mu.gone
	p.mu.Unlock()
	if err != nil {
		return nil, err
	}
	l, err := p.disk.Log()
	if err != nil {
		return nil, err
	}
	return l.ProducerStates(), nil
}

// OpenTransaction describes the transaction that read_committed consumers wait for, or returns "".
func (p *Partition) OpenTransaction() string {
	producers, err := p.Producers()
	if err != nil {
		return ""
	}
	var first *log.ProducerState
	for i := range producers {
		if at := producers[i].TransactionStart; at != kafka.NoOffset && (first == nil || at < first.TransactionStart) {
			first = &producers[i]
		}
	}
	if first == nil {
		return ""
	}
	return fmt.Sprintf("read_committed consumers wait at offset %d for an open transaction of %v, "+
		"whose last record is from %s; `chronik txn list` shows its transactional ID",
		first.TransactionStart, first.Producer, time.UnixMilli(first.LastTimestamp).UTC().Format(time.DateTime+" UTC"))
}
