//go:build integration

package kafkaapi

import (
	"testing"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
)

func TestOrderDoesNotAllocate(t *testing.T) {
	topic := &metadata.Topic{Name: "orders"}
	from := func(b *record.Builder) { b.ProducerID, b.ProducerEpoch, b.BaseSequence = 7, 0, 0 }
	p := &produce{h: &Handlers{}, r: &Request{Conn: &Conn{}}, req: &kmsg.ProduceRequest{Version: 12, Acks: -1}}
	in := &kmsg.ProduceRequestTopicPartition{Records: batchOf(from, "a")}
	if n := testing.AllocsPerRun(100, func() { p.order(topic, in); p.noteOutcomes() }); n > 0 {
		t.Errorf("%v allocations for a batch", n)
	}
}
