package sim

import (
	"bytes"
	"cmp"
	"context"
	"fmt"
	"math/rand/v2"
	"slices"
	"time"

	"github.com/parquet-go/parquet-go"
	"github.com/parquet-go/parquet-go/compress/zstd"
	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/remote/bucket"
	"chronik/internal/testing/buckettest"
	"chronik/internal/views/table"
	"chronik/internal/views/table/iceberg"
)

// killsPerSeed is the number of processes that RunTables ends.
const killsPerSeed = 40

// RunTables runs a seed in which nodes are killed again and again while they write the tables of
// two topics, one of which has transactions, and the bucket fails. In the end the tables must hold
// the records that consumers read. It must be called in a bubble of testing/synctest.
func RunTables(seed uint64) Report {
	parquet.Zstd = zstd.Codec{Level: zstd.DefaultLevel} // its decoders have channels, which another bubble cannot use
	rng := rand.New(rand.NewPCG(seed, 0x7461626c6573))
	p := &plan{seed: seed, nodes: 3, partitions: 2, producers: 2, tables: true, tiered: seed%2 == 0,
		syncTime: slices.Repeat([]time.Duration{time.Duration(1+rng.IntN(20)) * 100 * time.Microsecond}, 3),
		delayMin: 50 * time.Microsecond, delayMax: time.Duration(1+rng.IntN(20)) * 100 * time.Microsecond,
		set: []string{"bucket=file:///bucket", "log.retention.check.interval.ms=500", "remote.log.manager.task.interval.ms=2000"}}
	c := newCluster(p)
	w := newWorkload(c)
	kills := w.killWriters(rng)
	w.cancel()
	w.lose()
	c.end()
	w.running.Wait()
	return Report{Acked: int(w.acked.Load()), Kills: kills}.of(c)
}

func (w *workload) killWriters(rng *rand.Rand) (kills int) {
	m := &nemesis{cluster: w.cluster}
	m.startNodes()
	if !w.converge("at the start") || !w.createMainTopic() || !w.startTransactions() {
		return 0
	}
	for id := 1; id <= w.plan.producers; id++ {
		w.spawn(id, w.produce)
	}
	for kills < killsPerSeed {
		share := rng.Float64() / 2
		w.bucket.SetFaults([]buckettest.Faults{{}, {}, {SlowDown: share}, {Lost: share}, {Half: share}, {Away: true}, {DelayMax: time.Second}}[rng.IntN(7)])
		f := fault{node: 1 + rng.IntN(w.plan.nodes), kind: []faultKind{faultKill, faultKill, faultKill, faultPower, faultKillAll, faultPowerAll}[rng.IntN(6)]}
		if kills++; f.kind == faultKillAll || f.kind == faultPowerAll {
			kills += w.plan.nodes - 1
		}
		w.trace.note("nemesis: %s n%d", f.kind, f.node)
		restart := faultKinds[f.kind].begin(m, f, rng)
		time.Sleep(between(rng, 0, 500*time.Millisecond))
		restart()
		time.Sleep(between(rng, 0, 2*time.Second))
	}
	w.bucket.SetFaults(buckettest.Faults{})
	m.healAll()
	if !w.converge("after the kills") {
		return kills
	}
	w.stop(time.Minute)
	w.checkTables()
	return kills
}

// tableLimit is how long the tables may take to be complete after all faults.
const tableLimit = 2 * time.Minute

// checkTables compares the tables of both topics, if they have any, with the records that consumers
// read, after all transactions have ended.
func (w *workload) checkTables() {
	if !w.plan.tables {
		return
	}
	client := w.client()
	defer client.Close()
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	if w.stableEnds(ctx, kadm.NewClient(client)) == nil {
		return
	}
	for name, partitions := range map[string]int{topic: w.plan.partitions, txnTopic: txnPartitions} {
		want := w.readAll(name, partitions, kgo.ReadCommitted())
		if want == nil {
			return
		}
		for began := time.Now(); ; time.Sleep(time.Second) {
			got, err := w.rows(name, partitions)
			difference := differenceOf(got, want)
			if err == nil && difference == "" {
				break
			}
			if time.Since(began) > tableLimit {
				w.fail("invariant 30: the table of %s is not what consumers read: %s (%v)", name, difference, err)
				return
			}
		}
	}
}

// differenceOf returns the first difference between the values of a table and the values of its
// topic, or "".
func differenceOf(got, want [][]string) string {
	for p := range got {
		for i := range max(len(got[p]), len(want[p])) {
			switch {
			case i >= len(got[p]):
				return fmt.Sprintf("partition %d has %d rows and %d records", p, len(got[p]), len(want[p]))
			case i >= len(want[p]) || got[p][i] != want[p][i]:
				return fmt.Sprintf("row %d of partition %d, of %d, is %.30q; there are %d records", i, p, len(got[p]), got[p][i], len(want[p]))
			}
		}
	}
	return ""
}

// tableRow has the columns of a table whose values are bytes.
type tableRow struct {
	Kafka struct {
		Partition int32  `parquet:"partition"`
		Offset    int64  `parquet:"offset"`
		Value     []byte `parquet:"value,optional"`
	} `parquet:"kafka"`
}

// rows returns the values in the table of a topic, by partition and in the order of their offsets.
func (w *workload) rows(name string, partitions int) ([][]string, error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	image := w.nodes[0].image()
	last, err := iceberg.Load(ctx, w.bucket, table.Directory(image, image.Topic(name)))
	if err != nil {
		return nil, err
	}
	files, err := last.Files(ctx, last.Meta.Snapshot())
	if err != nil {
		return nil, err
	}
	var all []tableRow
	for _, f := range files {
		content, err := bucket.ReadAll(ctx, w.bucket, last.Key(f.Path), 1<<30)
		if err != nil {
			return nil, err
		}
		rows, err := parquet.Read[tableRow](bytes.NewReader(content), int64(len(content)))
		if err != nil {
			return nil, fmt.Errorf("%s: %w", f.Path, err)
		}
		all = append(all, rows...)
	}
	slices.SortFunc(all, func(a, b tableRow) int { return cmp.Compare(a.Kafka.Offset, b.Kafka.Offset) })
	values := make([][]string, partitions)
	for _, r := range all {
		values[r.Kafka.Partition] = append(values[r.Kafka.Partition], string(r.Kafka.Value))
	}
	return values, nil
}
