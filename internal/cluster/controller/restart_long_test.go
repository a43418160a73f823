//go:build integration

package controller

import (
	"context"
	"errors"
	"fmt"
	"math/rand/v2"
	"sync/atomic"
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestManyStarts: the number of files stays small although each start begins a new one.
func TestManyStarts(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		fs := vfstest.NewMem(0)
		var id kafka.TopicID
		for start := byte(1); start <= 40; start++ {
			c := mustOpen(t, Options{FS: fs})
			register(t, c, start)
			if start == 1 {
				id = create(t, c, "orders", 1500).ID // its snapshot takes several chunks
			}
			if p := c.Image().TopicByID(id).Partitions.At(2); p.LeaderEpoch != kafka.LeaderEpoch(start-1) {
				t.Fatalf("start %d: %+v", start, p)
			}
			mustClose(t, c)
			if names, _ := fs.ReadDir("/data/metadata"); len(names) > walFilesMany+4 {
				t.Fatalf("start %d: %d files", start, len(names))
			}
		}
	})
}

// TestCrashHistory opens a controller, makes changes and crashes in the middle of a random file
// system call, by a kill or a power loss, again and again. Every acknowledged change must exist,
// and none twice.
func TestCrashHistory(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		for seed := range testkit.Seeds(t, 100, 100) {
			rng := rand.New(rand.NewPCG(seed, 5))
			fs := vfstest.NewMem(0)
			if err := errors.Join(fs.MkdirAll("/data"), fs.SyncDir("/")); err != nil { // the store's part
				t.Fatal(err)
			}
			known := map[string]kafka.TopicID{} // acknowledged
			unsure := map[string]kafka.TopicID{}
			var cluster string
			var lastEpoch kafka.BrokerEpoch
			lastID := kafka.ProducerID(-1)
			for life := byte(1); life <= 6; life++ {
				fs.KillAfter(1+rng.Int64N(120), rand.New(rand.NewPCG(rng.Uint64(), 6)))
				var fatal atomic.Bool
				c, err := openAndRun(Options{FS: fs, Dir: "/data/metadata", NodeID: 1, Directory: directory, snapshotBytes: 4 << 10, WALFileBytes: 16 << 10,
					Fatal: func(error) { fatal.Store(true) }})
				if err == nil {
					if cluster == "" {
						cluster = c.Image().ClusterID()
					}
					if len(known) > 0 && c.Image().ClusterID() != cluster {
						t.Fatalf("seed %d, life %d: another cluster was formed", seed, life)
					}
					cluster = c.Image().ClusterID()
					crashLife(t, c, rng, life, known, unsure, &lastEpoch, &lastID)
					_ = stopAndClose(c)
				} else if !errors.Is(err, vfstest.ErrKilled) {
					t.Fatalf("seed %d, life %d: %v", seed, life, err)
				}
				switch rng.IntN(3) {
				case 0:
					fs = fs.Kill()
				case 1:
					fs = fs.PowerLoss(rand.New(rand.NewPCG(rng.Uint64(), 7)))
				case 2:
					fs = fs.Kill().PowerLoss(rand.New(rand.NewPCG(rng.Uint64(), 8)))
				}
			}
			c, err := openAndRun(Options{FS: fs, Dir: "/data/metadata", NodeID: 1, Directory: directory})
			if err != nil {
				t.Fatalf("seed %d: %v", seed, err)
			}
			register(t, c, 200)
			for name, id := range known {
				if topic := c.Image().Topic(name); topic == nil || topic.ID != id {
					t.Fatalf("seed %d: topic %s was acknowledged, but is %+v", seed, name, topic)
				}
			}
			for topic := range c.Image().Topics() {
				if known[topic.Name] != topic.ID && unsure[topic.Name] != topic.ID {
					t.Fatalf("seed %d: topic %s was never created", seed, topic.Name)
				}
			}
			mustClose(t, c)
		}
	})
}

func crashLife(t *testing.T, c *Controller, rng *rand.Rand, life byte, known, unsure map[string]kafka.TopicID, lastEpoch *kafka.BrokerEpoch, lastID *kafka.ProducerID) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Minute)
	defer cancel()
	epoch, err := c.RegisterBroker(ctx, metadata.RegisterBroker{ID: 1, Incarnation: [16]byte{life}, Directory: directory})
	if err == nil {
		if epoch <= *lastEpoch {
			t.Fatalf("life %d: broker epoch %d after %d", life, epoch, *lastEpoch)
		}
		*lastEpoch = epoch
	}
	for i := 0; err == nil && i < 200; i++ {
		name := fmt.Sprintf("t-%d-%d", life, i)
		id := kafka.TopicID{life, byte(i), byte(rng.IntN(250))}
		unsure[name] = id
		r := c.CreateTopics(ctx, []metadata.CreateTopic{{Name: name, ID: id, Partitions: 1 + rng.Int32N(5), ReplicationFactor: 1}}, false)
		if err = r[0].Err; err == nil {
			known[name] = id
		}
		if first, _, e := c.AllocateProducerIDs(ctx); e == nil {
			if first <= *lastID {
				t.Fatalf("life %d: producer ID %d was allocated before", life, first)
			}
			*lastID = first + 999
		}
	}
	if err != nil && kafka.CodeOf(err) != kafka.ErrRequestTimedOut.Code && kafka.CodeOf(err) != kafka.ErrKafkaStorageError.Code {
		t.Fatalf("life %d: %v", life, err)
	}
	if ctx.Err() != nil {
		t.Fatalf("life %d: a command hung: %v", life, err)
	}
}
