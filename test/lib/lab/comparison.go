package lab

import (
	"context"
	"crypto/sha256"
	"errors"
	"fmt"
	"io"
	"net"
	"os"
	"path/filepath"
	"runtime"
	"runtime/debug"
	"strings"
	"time"

	"chronik/internal/base/clock"
	"chronik/internal/base/vfs"
	"chronik/internal/cli/bench"
	"chronik/internal/cli/bench/sizing"
	"chronik/internal/cli/bench/steady"
	"chronik/internal/cli/exit"
	"chronik/test/lib/comparison"
)

// comparisonOptions configure the comparison under steady load, in addition to SuiteOptions.
type comparisonOptions struct {
	comparison.Plan
	file    string   // for the results; "" to keep none
	set     []string // keys and values for the nodes of chronik
	spaceGB float64  // the most that the topics may take on the disk
	note    func(format string, args ...any)
}

// compare measures chronik, and the peer if there is one, under steady load. It prints the rows
// that it has, also after an error.
func compare(ctx context.Context, o *SuiteOptions, c comparisonOptions) (err error) {
	defer debug.SetGCPercent(debug.SetGCPercent(sizing.ClientGCPercent))
	began, results := time.Now(), &comparison.Results{}
	if c.file != "" {
		unlock, err := lockResults(c.file)
		if err != nil {
			return err
		}
		defer unlock()
		if results, err = comparison.ReadResults(c.file); err != nil {
			return exit.Usagef("--results: %w", err)
		}
	}
	if err := reachPeer(ctx, o.Peer); err != nil {
		return err
	}
	if c.Build, err = buildOf(o.Binary); err != nil {
		return err
	}
	if len(c.set) > 0 {
		c.Build += " with " + strings.Join(c.set, ", ")
	}
	s, err := newStage(ctx, o, &c)
	if err != nil {
		return err
	}
	defer func() { err = errors.Join(err, s.close(context.WithoutCancel(ctx))) }()
	s.idleCores = 0.7 * c.MaxForeign * float64(runtime.NumCPU()) // leaves room for other programs
	c.describe(s.meter)
	dir, err := filepath.Abs(o.Dir)
	if err != nil {
		return err
	}
	if c.Disk = s.meter.Disk() + " " + dir; len(c.Keys()) == 0 {
		return fmt.Errorf("--only matches no row that this machine can measure; it counts writes by %s", c.Counter)
	}
	plot := func() error {
		if o.Plot == "" {
			return nil
		}
		if svg := results.Plot(); svg != nil {
			return os.WriteFile(o.Plot, svg, 0o644)
		}
		c.note("%s was not written, because no published row has a delay to draw", o.Plot)
		return nil
	}
	run := &comparison.Comparison{Plan: c.Plan, Space: s.space, Results: results, Measure: s.measure, Note: c.note}
	run.Saved = func() error {
		if c.file == "" {
			return nil
		}
		return results.Save(c.file)
	}
	err = run.Run(ctx)
	c.note("measured for %v", time.Since(began).Round(time.Second))
	return errors.Join(err, plot(), results.WriteMarkdown(o.Out, o.Nodes))
}

// describe sets the conditions that are printed above the rows.
func (c *comparisonOptions) describe(meter *steady.Meter) {
	c.Counter = meter.Counter()
	c.Sync = sizing.ValueOf(c.set, "log.sync")
	c.WALDisk = meter.WALDisk()
	c.Machine = fmt.Sprintf("%d cores and one disk", runtime.NumCPU())
	if c.WALDisk != "" {
		c.Machine += ", plus chronik's WAL disk"
	} else if sizing.ValueOf(c.set, "wal.dir") != "" {
		c.note("wal.dir is not on a block device of its own, so the results do not show a WAL disk")
	}
}

// lockResults keeps other runs from replacing the rows of this one. It also shows, before anything
// is measured, that the results can be saved.
func lockResults(file string) (unlock func(), err error) {
	lock, err := vfs.OS{}.Lock(file + ".lock")
	if errors.Is(err, vfs.ErrLocked) {
		return nil, exit.Usagef("--results: another run uses %s; wait for its end, or name another file", file)
	} else if err != nil {
		return nil, exit.Usagef("--results: %w; name a file in a writable directory", err)
	}
	return func() {
		_ = os.Remove(file + ".lock") // a file that remains locks nothing
		_ = lock.Close()
	}, nil
}

// reachPeer checks that something listens at each address of --peer.
func reachPeer(ctx context.Context, addresses string) error {
	for addr := range strings.FieldsFuncSeq(addresses, func(r rune) bool { return r == ',' }) {
		conn, err := (&net.Dialer{Timeout: patience}).DialContext(ctx, "tcp", addr)
		if err != nil {
			return fmt.Errorf("--peer: %w; start the broker first", err)
		}
		_ = conn.Close() // nothing was sent
	}
	return nil
}

// buildOf returns the beginning of a file's SHA-256, which also tells uncommitted builds apart.
func buildOf(binary string) (string, error) {
	f, err := os.Open(binary)
	if err != nil {
		return "", err
	}
	sum := sha256.New()
	_, err = io.Copy(sum, f)
	return fmt.Sprintf("%.6x", sum.Sum(nil)), errors.Join(err, f.Close())
}

// stage has the clusters of a comparison. Each has at most one topic, which serves many runs
// because one with many partitions takes long to create. No topic has retention: a broker that
// deletes records before the kernel has written them would seem to write less than it stores.
type stage struct {
	*suite
	actors     []*actor // chronik, and the peer if there is one
	meter      *steady.Meter
	stop       func()  // ends chronik
	space      int64   // bytes that all topics may take
	idleCores  float64 // CPU time per second that a product may take while the other is measured
	partitions int     // of the current topics
}

// actor is a product on the stage.
type actor struct {
	*product
	cluster *steady.Cluster
	stored  int64 // bytes of its topic, on all nodes
}

func newStage(ctx context.Context, o *SuiteOptions, c *comparisonOptions) (*stage, error) {
	suite, err := newSuite(o)
	if err != nil {
		return nil, err
	}
	free, err := vfs.OS{}.Free(o.Dir)
	if err != nil {
		return nil, err
	}
	s := &stage{suite: suite, space: int64(min(c.spaceGB*1e9, 0.75*float64(free)))}
	own, stop, err := sizing.StartCluster(ctx, o.Binary, o.Dir, o.Nodes, c.set...)
	if err != nil {
		return nil, err
	}
	s.stop, s.chronik.plain, s.chronik.dir = stop, own.Brokers, filepath.Dir(own.Nodes[0].Dir)
	for _, n := range own.Nodes {
		s.chronik.pids = append(s.chronik.pids, n.PID)
	}
	s.actors = []*actor{{product: &s.chronik, cluster: own}}
	clusters := []*steady.Cluster{own}
	if o.Peer != "" {
		peer := &steady.Cluster{Name: o.PeerName, Brokers: strings.Split(o.Peer, ",")}
		for _, pid := range o.PeerPids {
			peer.Nodes = append(peer.Nodes, steady.Node{PID: pid})
		}
		s.actors, clusters = append(s.actors, &actor{product: &s.peer, cluster: peer}), append(clusters, peer)
	}
	if s.meter, err = steady.NewMeter(o.Dir, clusters...); err != nil {
		stop()
		return nil, err
	}
	return s, nil
}

// close deletes the topic of the peer, which keeps running, and ends chronik.
func (s *stage) close(ctx context.Context) (err error) {
	err = s.meter.Close()
	s.stop()
	for _, t := range s.chronik.topics {
		t.Client.Close()
	}
	for _, a := range s.actors[1:] {
		err = errors.Join(err, s.drop(ctx, a))
	}
	return err
}

func (s *stage) drop(ctx context.Context, a *actor) error {
	for _, t := range a.topics {
		t.Client.Close()
	}
	a.stored = 0
	return s.deleteTopics(ctx, a.product)
}

// makeRoom deletes topics, the largest first, until a run of this many bytes fits.
func (s *stage) makeRoom(ctx context.Context, partitions int, bytes int64) error {
	if bytes > s.space {
		return fmt.Errorf("a run needs %.1f GB in %s, and may use %.1f; lower the rate or the duration, raise --max-space, or free space",
			float64(bytes)/1e9, s.Dir, float64(s.space)/1e9)
	}
	if partitions != s.partitions {
		for _, a := range s.actors {
			if err := s.drop(ctx, a); err != nil {
				return err
			}
		}
		s.partitions = partitions
	}
	for {
		largest, sum := s.actors[0], bytes
		for _, a := range s.actors {
			if sum += a.stored; a.stored > largest.stored {
				largest = a
			}
		}
		if sum <= s.space {
			return nil
		}
		if err := s.drop(ctx, largest); err != nil {
			return err
		}
	}
}

// awaitSpace waits until the disk has freed the files of deleted topics, and the brokers are idle.
func (s *stage) awaitSpace(ctx context.Context, bytes int64) (err error) {
	var free int64
	bench.Wait(ctx, patience, func() bool {
		free, err = vfs.OS{}.Free(s.Dir)
		return err != nil || free > bytes+bytes/10
	})
	if err == nil && free <= bytes+bytes/10 {
		err = fmt.Errorf("a run needs %.1f GB, and %s has %.1f; free space and continue", float64(bytes)*1.1/1e9, s.Dir, float64(free)/1e9)
	}
	if err != nil {
		return err
	}
	return s.settle(ctx)
}

// measure is [comparison.Comparison.Measure].
func (s *stage) measure(ctx context.Context, product int, k comparison.Key, l steady.Load) (*comparison.Result, error) {
	a := s.actors[product]
	if err := errors.Join(s.makeRoom(ctx, k.Partitions, l.Bytes(k.Nodes)), s.meter.Limit(k.Limited)); err != nil {
		return nil, err
	}
	if len(a.topics) == 0 {
		t, err := a.cluster.CreateTopic(ctx, k.Partitions)
		if err != nil {
			return nil, err
		}
		a.topics = append(a.topics, t)
	}
	if err := s.awaitSpace(ctx, l.Bytes(k.Nodes)); err != nil {
		return nil, err
	}
	idle := s.actors[(product+1)%len(s.actors)] // a itself if there is no peer
	busy := func(before time.Duration, began time.Time) bool {
		cpu, _ := bench.CPUOf(idle.pids)
		return idle != a && float64(cpu-before) > s.idleCores*float64(time.Since(began))
	}
	for range 20 { // the compilers of the idle product may still be at work
		before, _ := bench.CPUOf(idle.pids)
		began := time.Now()
		if clock.Pause(ctx, settleStep) != nil || !busy(before, began) {
			break
		}
	}
	before, _ := bench.CPUOf(idle.pids)
	began := time.Now()
	r, err := steady.Run(ctx, s.meter, a.cluster, a.topics[0], l)
	if err != nil {
		return nil, err
	}
	a.stored += r.StoredBytes*int64(k.Nodes) + steady.Load{Rate: l.Rate, Duration: l.Warmup}.Bytes(k.Nodes)
	if busy(before, began) { // many idle partitions take CPU time, which would spoil each repetition
		err = s.drop(ctx, idle)
	}
	return (*comparison.Result)(r), err
}
