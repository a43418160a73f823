//go:build integration

package everyday

import (
	"context"
	"errors"
	"os"
	"path/filepath"
	"time"

	"chronik/test/lib/node"
)

// copyData copies a stopped node's directory, and returns the function that puts the copy back.
func (l *lab) copyData(m *node.Member) (restore func()) {
	kept := filepath.Join(l.TempDir(), "copy")
	node.Shell(l, `cp -a "$1" "$2"`, m.Dir, kept)
	return func() { node.Shell(l, `rm -r "$1"; cp -a "$2" "$1"`, m.Dir, kept) }
}

// empty gives a stopped node a new disk.
func (l *lab) empty(m *node.Member) {
	settings, err := os.ReadFile(m.ConfigFile())
	l.must(err)
	l.must(os.RemoveAll(m.Dir))
	l.must(os.Mkdir(m.Dir, 0o700))
	l.must(os.WriteFile(m.ConfigFile(), settings, 0o600))
}

// All nodes go back to yesterday's snapshots, and one of them boots later than the others.
func clusterRollsBack(l *lab) {
	c := l.start(3)
	c.run("topic create orders")
	c.write("orders", 100, 10)
	l.must(c.Stop())
	var restores []func()
	for _, m := range c.Members {
		restores = append(restores, l.copyData(m))
	}
	c.Start()
	c.write("orders", 100, 10)
	l.must(c.Stop())
	for _, restore := range restores {
		restore()
	}
	for _, m := range c.Members[:2] {
		m.Launch()
	}
	l.must(c.Member(1).AwaitServing())
	c.Member(3).Launch()
	l.holds("all nodes return", c.recovers())
	l.harm("lost records", 100-c.stored("orders"))
}

// A node is killed at all stages of its start, while the controller changes.
func crashesDuringStart(l *lab) {
	c := l.start(3)
	c.run("topic create orders")
	c.write("orders", 100, 10)
	m := c.Member(3)
	for round := range 12 {
		m.Kill()
		if round%4 == 3 {
			c.Member(1 + round%8/4).Restart()
		}
		m.Launch()
		time.Sleep(time.Duration(round) * 40 * time.Millisecond)
	}
	c.Kill()
	for _, m := range c.Members {
		m.Launch()
	}
	l.holds("all nodes return", c.recovers())
	l.harm("lost records", 100-c.stored("orders"))
}

// A node's directory is started on its new machine before the old process has ended.
func movedTooEarly(l *lab) {
	c := l.start(3)
	c.run("topic create orders")
	c.write("orders", 100, 10)
	old := c.Member(3)
	second := l.prepare(l.TempDir(), 3, small...).Member(3)
	old.Freeze()
	node.Shell(l, `rm -r "$2"; cp -a "$1" "$2"`, old.Dir, second.Dir)
	old.Thaw()
	second.Env = []string{
		"CHRONIK_DATA=" + second.Dir, "CHRONIK_KAFKA=" + second.Kafka, "CHRONIK_HTTP=" + second.HTTP,
		"CHRONIK_CLUSTER_LISTEN=" + second.Cluster, "CHRONIK_CLUSTER_ADVERTISE=" + second.Cluster,
	}
	second.Launch()
	c.Eventually("one of the two processes ends", func(context.Context) error {
		if old.Running() && second.Running() {
			return errors.New("both run")
		}
		return nil
	})
	l.holds("the old process goes on", old.Running())
	ended := second
	if second.Running() { // in 0.15.0, it takes over
		ended = old
		l.must(second.Stop())
	}
	code, err := ended.Wait(l.context())
	l.must(err)
	l.exitCode("the process that ends", code)
	if err := c.Stop(); ended != old { // otherwise it reports that exit code
		l.must(err)
	}
	for _, m := range []*node.Member{c.Member(1), c.Member(2), second} {
		m.Launch()
	}
	l.holds("the node runs on its new machine", c.recovers())
}

// A node on an old snapshot stops. It is emptied, as its message advises, while a voter is down.
func oldCopyIsEmptied(l *lab) {
	c := l.start(3)
	c.run("topic create orders")
	m := c.Member(3)
	l.must(m.Stop())
	restore := l.copyData(m)
	c.restart(m)
	c.write("orders", 100, 10)
	l.must(m.Stop())
	restore()
	m.Launch()
	code, err := m.Wait(l.context())
	l.must(err)
	l.exitCode("the old copy", code)
	l.must(c.Member(1).Stop())
	l.empty(m)
	m.Launch()
	time.Sleep(10 * time.Second)
	c.Member(1).Launch()
	l.holds("all nodes return", c.recovers())
	l.harm("lost records", 100-c.stored("orders"))
}

// A new single node starts, by itself and where the last node of a lost cluster still calls.
func newSingleNode(l *lab) {
	began := time.Now()
	l.holds("a node without a cluster port starts", l.serves(nil))
	l.wait("a start without a cluster port", time.Since(began))
	l.holds("a node that nobody calls starts", l.serves([]string{"cluster.listen=" + node.FreeAddr(l)}))

	lost := l.start(3)
	lost.Member(1).Kill()
	lost.Member(2).Kill()
	settings := []string{
		"node.id=1", "cluster.listen=" + lost.Member(1).Cluster, "restore.await=true", "bucket=file://" + l.TempDir(),
	}
	l.holds("a node that awaits a restore starts", l.serves(settings))
}

// serves reports whether a new node with these settings starts.
func (l *lab) serves(settings []string) bool {
	var args []string
	for _, s := range append(settings, small...) {
		args = append(args, "--set", s)
	}
	n := node.New(l, l.TempDir(), args...)
	n.Bin = l.binary
	return n.TryStart() == nil
}
