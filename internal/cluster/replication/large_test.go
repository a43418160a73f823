package replication

import (
	"bytes"
	"context"
	"math/rand/v2"
	"strings"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/replica"
)

const largeRecord = 200 << 10

// cachedFS keeps all segments in the page cache, so that the log trusts what it has written.
type cachedFS struct {
	vfs.FS
	*segmentEvents
}

type segmentEvents struct {
	read   atomic.Int64 // bytes
	damage atomic.Bool  // flip a bit in the next large write
}

type cachedFile struct {
	vfs.File
	*segmentEvents
}

func cacheSegments(c *realCluster) *segmentEvents {
	e := new(segmentEvents)
	c.wrap = func(fs vfs.FS) vfs.FS { return cachedFS{fs, e} }
	return e
}

func (fs cachedFS) Create(name string) (vfs.File, error) { return fs.wrap(fs.FS.Create(name)) }

func (fs cachedFS) OpenReadWrite(name string) (vfs.File, error) {
	return fs.wrap(fs.FS.OpenReadWrite(name))
}

func (fs cachedFS) wrap(f vfs.File, err error) (vfs.File, error) {
	if err != nil || !strings.HasSuffix(f.Name(), ".log") {
		return f, err
	}
	return cachedFile{f, fs.segmentEvents}, nil
}

func (cachedFile) Cached(int64, int64) bool     { return true }
func (cachedFile) Modified() (time.Time, error) { return time.Unix(1, 0), nil }

func (f cachedFile) ReadAt(b []byte, at int64) (int, error) {
	f.read.Add(int64(len(b)))
	return f.File.ReadAt(b, at)
}

func (f cachedFile) WriteAt(b []byte, at int64) (int, error) {
	if len(b) > largeRecord && f.damage.Swap(false) {
		b = bytes.Clone(b)
		b[len(b)/2] ^= 1
	}
	return f.File.WriteAt(b, at)
}

// startFollowed starts a cluster with one partition, and waits until its followers have sessions.
func startFollowed(c *realCluster) (*realNode, *replica.Partition) {
	c.meta.createTopic(realID(0).Topic, "orders", 1, []int32{1, 2, 3}, nil)
	c.start()
	n, p := c.waitLeader(realID(0))
	if _, err := produce(context.Background(), p, payload(1, 10, "first")); err != nil {
		c.t.Fatal(err)
	}
	return n, p
}

// The leader does not see the bytes that it sends from a file. It must not send damaged bytes again
// and again, because each time the connection of all partitions ends.
func TestLeaderFindsDamageInALargeBatch(t *testing.T) {
	for _, x := range []struct {
		name     string
		delay    time.Duration // to and from node 3; node 2 is a millisecond away
		connects int64         // of node 3
	}{
		{"both followers get the batch", time.Millisecond, 2},
		{"one follower is too late for it", 200 * time.Millisecond, 1},
	} {
		t.Run(x.name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				c := newRealCluster(t, 3, newMemnet(), Options{Limits: Limits{PartitionWindow: 1000}})
				segments := cacheSegments(c)
				defer c.stop()
				leader, p := startFollowed(c)
				c.net.setDelay(func(from, to string) time.Duration {
					if from == address(3) || to == address(3) {
						return x.delay
					}
					return time.Millisecond
				})
				ctx, cancel := context.WithTimeout(context.Background(), 2*time.Second)
				defer cancel()
				// This batch fills the windows, so each follower gets the next after its own ack.
				go func() { _, _ = produce(ctx, p, payload(1, 2000, "x")) }()
				synctest.Wait()
				segments.damage.Store(true)
				if _, err := produce(ctx, p, payload(1, largeRecord, "x")); err == nil {
					t.Error("a damaged batch was acknowledged")
				}
				<-ctx.Done()
				if leader.store.Stats().Damaged == 0 {
					t.Error("the leader has not found the damage")
				}
				for id, want := range map[kafka.BrokerID]int64{2: 2, 3: x.connects} {
					n := c.nodes[id]
					if end, connects := n.store.Partition(realID(0)).LogEnd(), n.streams.Stats().Connects; end != 2 || connects != want {
						t.Errorf("node %d ends at offset %d after %d connections, want 2 and %d", id, end, connects, want)
					}
				}
			})
		})
	}
}

// A follower loses power while large batches are on their way.
func TestLargeBatchesSurvivePowerLoss(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newRealCluster(t, 3, newMemnet(), Options{})
		c.net.setDelay(func(string, string) time.Duration { return time.Millisecond })
		cacheSegments(c)
		defer c.stop()
		_, p := startFollowed(c)
		rng := rand.New(rand.NewPCG(1, 2))
		for i := range 6 {
			acked := make(chan error, 3)
			for range cap(acked) {
				batch := payload(1, rng.IntN(largeRecord), "x")
				go func() {
					_, err := produce(context.Background(), p, batch)
					acked <- err
				}()
			}
			time.Sleep(time.Duration(i) * time.Millisecond / 2)
			n := c.ordered()[1+i%2]
			n.crash(rng)
			n.start()
			n.meet()
			synctest.Wait()
			for range cap(acked) {
				if err := <-acked; err != nil {
					t.Fatal(err)
				}
			}
			c.converge(realID(0))
		}
	})
}
