package lifecycle

import (
	"fmt"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/nodetest"
)

const (
	linkName   = "old"
	linkedName = "legacy"
)

// linkSteps are the only steps for a topic that mirrors its source. After the cutover, it takes
// those of all topics.
var linkSteps = []step{{"write at the source", 3, always, (*world).writeAtSource}, cutOverStep}

var cutOverStep = step{"cut over", 1, func(_ *world, tp *topic) bool { return tp.mirrors() }, (*world).cutOver}

func linkState(s metadata.LinkState) item { return named(fmt.Sprint(s)) }

func (tp *topic) mirrors() bool { return tp.state[links][linkState(metadata.LinkFollowing)] }

// link starts another cluster, and mirrors a topic from it.
func (w *world) link(tp *topic) {
	w.source = nodetest.Start(w.t, "offsets.topic.num.partitions=1")
	tp.exists, tp.tabled, tp.tiered = true, true, w.rng.IntN(2) == 0
	tp.starts, tp.ends = make([]int64, 2), make([]int64, 2)
	client := w.source.Client(w.t)
	defer client.Close()
	nodetest.CreateTopic(w.t, kadm.NewClient(client), tp.name, tp.partitions())
	w.writeAtSource(tp)
	listeners, _ := w.source.Serves()
	w.primary.run("link create %s --name %s --topics %s --topic-config remote.storage.enable=%v "+
		"--topic-config chronik.search=true --topic-config chronik.table=iceberg "+
		"--topic-config chronik.table.interval.ms=1000", listeners[0], linkName, tp.name, tp.tiered)
	tp.state[links][linkState(metadata.LinkFollowing)] = true
}

// writeAtSource writes without a producer ID, which the ledger could confuse with the primary's.
func (w *world) writeAtSource(tp *topic) {
	client := w.source.Client(w.t, kgo.RecordPartitioner(kgo.ManualPartitioner()), kgo.DisableIdempotentWrite())
	defer client.Close()
	for partition := range tp.partitions() {
		nodetest.MustProduce(w.t, client, w.nextRecord(tp, partition, ""))
	}
}

func (w *world) cutOver(tp *topic) {
	w.primary.run("link cutover %s", tp.name)
	tp.state[links] = items{linkState(metadata.LinkOpen): true}
	w.awaitSettled(w.primary)
	w.write(tp)
}
