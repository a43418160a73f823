package transport

import (
	"testing"

	"chronik/internal/base/kafka"
	pb "chronik/internal/cluster/metadata/metadatapb"
	"chronik/internal/cluster/peer"
)

// TestPartsOfDeadSenders: unfinished messages of dead senders do not block others, and are dropped
// when the death is known.
func TestPartsOfDeadSenders(t *testing.T) {
	l := &Transport{}
	l.mu.receiving = map[kafka.BrokerID]*parts{}
	who := func(id kafka.BrokerID) peer.Identity {
		return peer.Identity{Broker: id, Incarnation: [16]byte{byte(id)}}
	}
	begin := func(id kafka.BrokerID) error {
		_, err := l.gather(who(id), &pb.RaftPart{Transfer: 1, Size: 10, Data: []byte("12345")})
		return err
	}
	for id := kafka.BrokerID(1); id <= 2*partsReceiving; id++ {
		if err := begin(id); err != nil {
			t.Fatalf("broker %d: %v", id, err)
		}
		if n := len(l.mu.receiving); n > partsReceiving {
			t.Fatalf("%d unfinished messages", n)
		}
	}
	if whole, err := l.gather(who(2*partsReceiving), &pb.RaftPart{Transfer: 1, Number: 1, Size: 10, Last: true, Data: []byte("67890")}); err != nil || len(whole) != 10 {
		t.Fatal(whole, err)
	}
	if _, err := l.gather(who(1), &pb.RaftPart{Transfer: 1, Number: 1, Size: 10, Last: true, Data: []byte("67890")}); err == nil {
		t.Fatal("a message without its first part was accepted")
	}
	l.onEvent(peer.Event{Kind: peer.Down, Broker: partsReceiving + 1, Identity: who(partsReceiving + 1)})
	if l.mu.receiving[partsReceiving+1] != nil {
		t.Fatal("the unfinished message of a dead process was not dropped")
	}
}
