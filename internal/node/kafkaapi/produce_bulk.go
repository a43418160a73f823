package kafkaapi

import (
	"strings"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/wire"
)

// A decoded Produce request points into its frame. A large request releases the frame right after
// its appends, without waiting for the acknowledgement. All requests of a connection can then reuse
// one buffer, which stays in the CPU cache.

// copyNamesOfBulk reports whether the request is large, and if so copies its strings out of the
// frame. Call it before the appends, because the audit log and the response keep the strings.
func (p *produce) copyNamesOfBulk() bool {
	bytes := 0
	for i := range p.req.Topics {
		for j := range p.req.Topics[i].Partitions {
			bytes += len(p.req.Topics[i].Partitions[j].Records)
		}
	}
	if bytes <= wire.SmallFrame {
		return false
	}
	if id := p.req.TransactionID; id != nil {
		p.req.TransactionID = new(strings.Clone(*id))
	}
	for i := range p.req.Topics {
		p.req.Topics[i].Topic = strings.Clone(p.req.Topics[i].Topic)
	}
	return true
}

// dropRecords removes the last pointers into the frame, which would keep it in memory.
func (p *produce) dropRecords() {
	p.req.UnknownTags = kmsg.Tags{}
	for i := range p.req.Topics {
		t := &p.req.Topics[i]
		t.UnknownTags = kmsg.Tags{}
		for j := range t.Partitions {
			t.Partitions[j].Records, t.Partitions[j].UnknownTags = nil, kmsg.Tags{}
		}
	}
	p.r.Stored = true
}
