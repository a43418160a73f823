package transport

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// PartBytes is the size above which a Raft message is sent in parts.
const PartBytes = 256 << 10

const (
	partTimeout    = 5 * time.Second
	messageBytes   = 1 << 30 // size limit of a Raft message
	partsReceiving = 4       // limit on partly received messages; a further one evicts the oldest
)

// parts is a large message that has arrived only in part.
type parts struct {
	from     [16]byte // the sender's incarnation ID
	transfer uint64
	next     uint32
	data     []byte
	number   uint64 // the message's position in the order of arrival
}

// sendParts sends a message in parts, each after the last one has been acknowledged. It returns
// false if another message is being sent to the node; otherwise it calls delivered.
func (t *Transport) sendParts(to kafka.BrokerID, message []byte, delivered func(ok bool)) bool {
	t.mu.Lock()
	busy := t.mu.sending[to]
	if !busy {
		t.mu.sending[to] = true
		t.mu.transfers++
	}
	transfer := t.mu.transfers
	t.mu.Unlock()
	return !busy && t.work.Go(func(ctx context.Context) {
		err := t.sendAll(ctx, to, transfer, message)
		if err != nil {
			t.o.Logger.Debug("large Raft message not delivered", "to", to, "bytes", len(message), "error", err)
		}
		t.mu.Lock()
		delete(t.mu.sending, to)
		t.mu.Unlock()
		delivered(err == nil)
	})
}

func (t *Transport) sendAll(ctx context.Context, to kafka.BrokerID, transfer uint64, message []byte) error {
	size := uint64(len(message))
	for number := uint32(0); ; number++ {
		n := min(len(message), PartBytes)
		part := &pb.RaftPart{Transfer: transfer, Number: number, Last: n == len(message), Size: size, Data: message[:n]}
		ctx, cancel := context.WithTimeout(ctx, partTimeout)
		_, err := partRPC.Call(ctx, t.o.Peers, to, part)
		cancel()
		if err != nil {
			return err
		}
		if message = message[n:]; len(message) == 0 {
			return nil
		}
	}
}

// onPart collects parts and delivers the complete message.
func (t *Transport) onPart(_ context.Context, from peer.Identity, part *pb.RaftPart) (peer.None, error) {
	message, err := t.gather(from, part)
	if message != nil {
		t.deliver(from, message)
	}
	return peer.None{}, err
}

// gather adds a part and returns the message if it is complete.
func (t *Transport) gather(from peer.Identity, part *pb.RaftPart) ([]byte, error) {
	t.mu.Lock()
	defer t.mu.Unlock()
	p := t.mu.receiving[from.Broker]
	if part.GetNumber() == 0 {
		if part.GetSize() > messageBytes {
			return nil, fmt.Errorf("message of %d bytes exceeds the limit of %d", part.GetSize(), messageBytes)
		}
		if p == nil && len(t.mu.receiving) >= partsReceiving {
			t.forgetOldestLocked() // the evicted message's sender, if it is alive, will send it again
		}
		t.mu.begun++
		p = &parts{from: from.Incarnation, transfer: part.GetTransfer(), number: t.mu.begun}
		t.mu.receiving[from.Broker] = p
	}
	if p == nil || p.from != from.Incarnation || p.transfer != part.GetTransfer() || p.next != part.GetNumber() {
		return nil, fmt.Errorf("part %d of Raft message %d is out of order", part.GetNumber(), part.GetTransfer())
	}
	p.next++
	p.data = append(p.data, part.GetData()...)
	switch {
	case uint64(len(p.data)) > part.GetSize(), part.GetLast() && uint64(len(p.data)) != part.GetSize():
		delete(t.mu.receiving, from.Broker)
		return nil, fmt.Errorf("message has %d bytes, its first part announced %d", len(p.data), part.GetSize())
	case !part.GetLast():
		return nil, nil
	}
	delete(t.mu.receiving, from.Broker)
	return p.data, nil
}

func (t *Transport) forgetOldestLocked() {
	var oldest *parts
	var of kafka.BrokerID
	for id, p := range t.mu.receiving {
		if oldest == nil || p.number < oldest.number {
			oldest, of = p, id
		}
	}
	delete(t.mu.receiving, of)
}

// forgetParts drops the unfinished message of a process that is gone.
func (t *Transport) forgetParts(from peer.Identity) {
	t.mu.Lock()
	defer t.mu.Unlock()
	if p := t.mu.receiving[from.Broker]; p != nil && p.from == from.Incarnation {
		delete(t.mu.receiving, from.Broker)
	}
}
