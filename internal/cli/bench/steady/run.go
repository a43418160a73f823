package steady

import (
	"context"
	"errors"
	"fmt"
	"time"

	"chronik/internal/cli/bench"
)

// patience is the time that brokers get for a run in addition to its duration.
const patience = 3 * time.Minute

// Cluster is the running brokers of a product. Each of them has a replica of each partition.
type Cluster struct {
	Name    string
	Brokers []string // addresses
	Nodes   []Node
	WALDir  string // on the disk of the nodes' WALs; "" without wal.dir
}

// Node is the process of a broker.
type Node struct {
	PID int
	Dir string // the data directory; "" if unknown
}

// CreateTopic creates a temporary topic, which Close of the result deletes.
func (c *Cluster) CreateTopic(ctx context.Context, partitions int) (*bench.Target, error) {
	return bench.Prepare(ctx, &bench.Options{
		Bootstrap: c.Brokers, Partitions: int32(partitions), Replicas: int16(len(c.Brokers)),
	})
}

// Load is a fixed rate of records of 1 KiB.
type Load struct {
	Rate     int           `json:"rate"` // records per second
	Warmup   time.Duration `json:"warmup_ns"`
	Duration time.Duration `json:"duration_ns"`
}

// Bytes returns at most how much the records of the load take on a number of nodes.
func (l Load) Bytes(nodes int) int64 {
	const recordOverhead = 15 // of a record in its batch
	return recordsIn(l.Warmup+l.Duration, l.Rate) * (recordBytes + recordOverhead + batchHeaderBytes) * int64(nodes)
}

// Result is what a run has measured. All its records were acknowledged, consumed and verified.
type Result struct {
	Load
	Delays
	Usage
	StoredBytes int64 `json:"stored_bytes"` // the size of the batches, which each node stores
}

// Run puts a load on a topic of the cluster, which must have been added to m.
func Run(ctx context.Context, m *Meter, c *Cluster, t *bench.Target, l Load) (*Result, error) {
	r, err := run(ctx, m, c, t, l)
	if err != nil {
		return nil, fmt.Errorf("bench: %s at %d records/s: %w", c.Name, l.Rate, err)
	}
	return r, nil
}

func run(ctx context.Context, m *Meter, cluster *Cluster, t *bench.Target, l Load) (*Result, error) {
	ctx, cancel := context.WithTimeoutCause(ctx, l.Warmup+l.Duration+patience,
		errors.New("records were not acknowledged and consumed within minutes; see the brokers' logs"))
	defer cancel()
	ctx, fail := context.WithCancelCause(ctx)
	defer fail(nil)
	if err := t.Locate(ctx); err != nil {
		return nil, err
	}
	c, err := connect(ctx, fail, cluster.Brokers, t)
	if err != nil {
		return nil, err
	}
	defer c.close()
	// Connections, the producer's ID and its state in each partition are set up before measuring.
	if _, err := c.pass(ctx, 1e6, int64(len(t.Start)), patience); err != nil {
		return nil, err
	}
	if l.Warmup > 0 {
		if _, err := c.pass(ctx, l.Rate, recordsIn(l.Warmup, l.Rate), maxBacklog); err != nil {
			return nil, err
		}
	}
	end, err := m.begin(cluster)
	if err != nil {
		return nil, err
	}
	r, stored := &Result{Load: l}, c.stored.Load()
	if r.Delays, err = c.pass(ctx, l.Rate, recordsIn(l.Duration, l.Rate), maxBacklog); err != nil {
		return nil, err
	}
	if r.Usage, err = end(); err != nil {
		return nil, err
	}
	r.StoredBytes = c.stored.Load() - stored
	return r, nil
}

// Total returns the sum of the nodes' usage, without their files.
func (u *Usage) Total() (sum NodeUsage) {
	for _, n := range u.Nodes {
		sum.CPU, sum.Compiling = sum.CPU+n.CPU, sum.Compiling+n.Compiling
		sum.Bytes, sum.Writes = sum.Bytes+n.Bytes, sum.Writes+n.Writes
	}
	return sum
}

// Share returns a CPU time as a share of the machine's.
func (u *Usage) Share(cpu time.Duration) float64 { return float64(cpu) / float64(max(u.Capacity, 1)) }
