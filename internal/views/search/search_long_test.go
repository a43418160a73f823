//go:build integration

package search

import (
	"bytes"
	"fmt"
	"math"
	"path"
	"testing"
	"testing/synctest"

	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
)

// A search returns exactly what a comparison of all records returns, whatever happened to the log,
// its leaders and the index.
func TestSearchIsExact(t *testing.T) {
	for seed := range testkit.Seeds(t, 4, 2) {
		t.Run(fmt.Sprint(seed), func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				w := newWorld(t, seed, 3)
				w.produce(30)
				for range 12 {
					p := w.r.IntN(len(w.logs))
					l := w.logs[p]
					switch w.r.IntN(8) {
					case 0: // an unclean election: committed records are lost, others get their offsets
						if l.end > l.start {
							l.truncate(l.start + kafka.Offset(w.r.Int64N(int64(l.end-l.start))))
						}
					case 1: // retention
						l.start += kafka.Offset(w.r.Int64N(int64(l.end-l.start)/3 + 1))
					case 2: // another leader
						l.leader = 3 - l.leader
					case 3: // a process ends, perhaps with its machine
						i := w.r.IntN(2)
						if w.r.IntN(2) == 0 {
							w.fs[i] = w.fs[i].Kill()
						} else {
							w.fs[i] = w.fs[i].PowerLoss(w.r)
						}
						w.start(i)
					case 4:
						w.damage()
					default:
						w.produce(10)
					}
					if w.r.IntN(2) == 0 {
						w.index()
					}
					w.compare(4)
				}
			})
		})
	}
}

// With an index, a search for a rare word reads little of the log.
func TestIndexSavesReading(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		w := newWorld(t, 1, 1)
		w.produce(600)
		b := record.NewBuilder()
		b.Add(w.time, nil, []byte("needle17x"))
		w.logs[0].append(b, &w.codecs)
		w.produce(600)
		w.index()
		l := w.logs[0]
		l.read = 0
		res, names := w.search(&Search{Query: "needle17x", Since: NoTime, Until: math.MaxInt64, Limit: 10})
		var size int64
		for _, b := range l.batches {
			size += int64(len(b))
		}
		if len(names) != 1 || l.read > size/4 || res.Covered[0].Read > int64(l.end)/4 {
			t.Errorf("found %q after reading %d of %d bytes, %+v", names, l.read, size, res.Covered)
		}
		if stats := w.nodes[0].Stats(); stats.Records == 0 || stats.Unindexed > int64(l.end)/10 {
			t.Errorf("stats %+v of %d records", stats, l.end)
		}
	})
}

// damage changes bytes of index files, or truncates them.
func (w *world) damage() {
	for _, fs := range w.fs {
		dirs, _ := fs.ReadDir("search")
		for _, dir := range dirs {
			names, _ := fs.ReadDir(path.Join("search", dir))
			for _, name := range names {
				f, err := fs.OpenReadWrite(path.Join("search", dir, name))
				if err != nil {
					w.t.Fatal(err)
				}
				size, _ := f.Size()
				if w.r.IntN(2) == 0 {
					_ = f.Truncate(w.r.Int64N(size))
				} else {
					for range 100 {
						_, _ = f.WriteAt(bytes.Repeat([]byte{byte(w.r.Uint32())}, 64), w.r.Int64N(size-64))
					}
				}
				_ = f.Close()
			}
		}
	}
}
