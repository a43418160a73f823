package produce

import (
	"strconv"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/human"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/producer"
)

// origin says where a record of an export is from.
type origin struct {
	topic       string // "" unless the input names it
	offset      string // as the input has written it
	newestFirst bool   // the record is a line of a search
}

// placement decides the partitions of records, so that each key goes where the topic's producers
// send it. An export names the partitions of its source, which hold only for a topic with as many.
type placement struct {
	flags    *produceFlags
	delivery *delivery
	target   *producer.KeySample // nil until it is needed
	choice   *producer.Choice    // nil until it is needed, and if the flags name a partitioner

	named   int32 // 1 more than the highest partition that the input names
	unnamed bool  // a record of the input names no partition

	// source is nil until a record of an export has a key. If this cluster has the source topic, it
	// is a sample of that. Otherwise it has the keys of the input, and inferred is set.
	source   *producer.KeySample
	inferred bool
	byKey    bool // the source has another number of partitions, so keys decide
}

func (p *placement) sample(topic string) *producer.KeySample {
	return producer.SampleKeys(p.delivery.cmd.Context(), admin.Over(p.delivery.client), topic)
}

func (p *placement) targetKeys() *producer.KeySample {
	if p.target == nil {
		p.target = p.sample(p.delivery.topic)
	}
	return p.target
}

// observe takes note of a record of the input. whole says that no record is sent before the last
// one has been observed.
func (p *placement) observe(r *kgo.Record, whole bool) {
	if p.flags.partition >= 0 || p.flags.anyPartition {
		return
	}
	p.named = max(p.named, r.Partition+1)
	p.unnamed = p.unnamed || r.Partition < 0
	if p.flags.origin.topic == "" || r.Key == nil || r.Partition < 0 {
		return
	}
	if p.source == nil {
		p.findSource(r, p.flags.origin)
	}
	if !p.inferred || !whole {
		return
	}
	p.source.Add(r.Partition, r.Key)
	if partitions := p.targetKeys().Partitions; partitions > 0 && r.Partition >= partitions {
		p.useKeys()
	}
}

// findSource looks for the topic that a record was exported from. The name alone proves nothing:
// another cluster may have a topic of that name, too.
func (p *placement) findSource(r *kgo.Record, from origin) {
	p.source, p.inferred = &producer.KeySample{Topic: from.topic}, true
	offset, err := strconv.ParseUint(from.offset, 10, 63)
	if err != nil || from.topic == p.delivery.topic { // its own topic may have grown since the export
		return
	}
	local := p.sample(from.topic)
	if !local.Has(p.delivery.cmd.Context(), admin.Over(p.delivery.client), r, int64(offset)) {
		return
	}
	p.source, p.inferred = local, false
	target := p.targetKeys()
	byHand := !local.Empty() && !local.Hashed() && !target.Hashed()
	switch {
	case target.Partitions == 0, target.Partitions == local.Partitions:
	case target.Partitions < local.Partitions || !byHand:
		p.useKeys()
	}
}

// infer decides, after the whole input was observed, whether its source had fewer partitions.
func (p *placement) infer() {
	if !p.inferred {
		return
	}
	p.source.Partitions = p.named
	target := p.targetKeys()
	switch {
	case target.Partitions <= p.named:
	case target.Topic == p.source.Topic && !target.Empty():
		// The topic has grown, and the records correct those that are still in the old partitions.
	case len(p.source.Fitting(target.Partitions)) == 0 && len(p.source.Fitting(p.named)) > 0:
		p.useKeys()
	}
}

func (p *placement) useKeys() {
	if p.byKey {
		return
	}
	p.byKey = true
	output.Note(p.delivery.cmd, "topic %s has %s, unlike the source of the input, so keys decide the partitions",
		p.target.Topic, human.Count(p.target.Partitions, "partition"))
}

// release drops the partition that the input names for a record, if its key has to decide.
func (p *placement) release(r *kgo.Record) {
	if p.byKey && r.Key != nil {
		r.Partition = -1
	}
}

// prepare makes a record ready to be sent. The first one that needs the partitioner chooses it.
func (p *placement) prepare(r *kgo.Record) {
	p.release(r)
	if r.Key == nil || r.Partition >= 0 {
		return
	}
	if p.flags.partitioner == producer.Auto {
		p.choose()
	}
	if p.choice != nil {
		r.Partition = p.choice.Exception(r.Key, p.target.Partitions)
	}
}

func (p *placement) choose() {
	keys := p.targetKeys()
	if p.byKey && keys.Empty() { // the producers of the source will probably move to the copy
		keys = p.source
	}
	p.choice = new(keys.Choose())
	p.flags.partitioner = p.choice.Partitioner
	if p.choice.Note != "" {
		output.Note(p.delivery.cmd, "%s (--partitioner)", p.choice.Note)
	}
}

// noteUnusedPartitions warns after what may be a copy from a topic with fewer partitions.
func (p *placement) noteUnusedPartitions() {
	d := p.delivery
	if p.named == 0 || p.unnamed || p.byKey || int(p.named) >= d.partitions {
		return
	}
	output.Note(d.cmd, "topic %s has %d partitions, but the input names none above %d, "+
		"so this leaves the others empty. Producers may send these keys to other partitions; "+
		"--partition -1 spreads the records by key", d.topic, d.partitions, p.named-1)
}
