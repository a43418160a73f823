package sim

import (
	"hash/fnv"
	"math/rand/v2"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"
	"github.com/twmb/franz-go/pkg/kversion"
)

// behaviour is one of the ways in which real clients differ.
type behaviour string

const (
	newEpochs behaviour = "transactions with a new epoch each"
	oneEpoch  behaviour = "transactions with one epoch for all"
)

// draw returns one of the behaviours for a client. It depends only on its arguments and the seed.
func (c *cluster) draw(client int, from ...behaviour) behaviour {
	h := fnv.New64a()
	h.Write([]byte(from[0]))
	b := from[rand.New(rand.NewPCG(c.plan.seed, h.Sum64()+uint64(client))).IntN(len(from))]
	c.trace.note("client %d: %s", client, b)
	return b
}

// transactional returns the option for a producer with a kind of transactions. librdkafka, and all
// clients before KIP-890, keep their epoch, and add partitions with a request.
func transactional(kind behaviour) kgo.Opt {
	versions := kversion.Stable()
	if kind == oneEpoch {
		for key, highest := range map[kmsg.Key]int16{kmsg.Produce: 10, kmsg.AddPartitionsToTxn: 0, kmsg.EndTxn: 1, kmsg.TxnOffsetCommit: 3} {
			versions.SetMaxKeyVersion(key.Int16(), highest)
		}
	}
	return kgo.MaxVersions(versions)
}
