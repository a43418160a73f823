package log

import (
	"testing"
	"testing/synctest"
	"time"

	"chronik/internal/base/record"
	"chronik/internal/testing/vfstest"
)

func TestSealedSegmentKeepsNoExcess(t *testing.T) {
	const capacity, excess = 64 << 20, 16 << 20
	for name, c := range map[string]struct{ reserves, restarts, untimed, freed bool }{
		"reserved":                     {reserves: true, freed: true},
		"reserved by the last process": {reserves: true, restarts: true, freed: true},
		"never reserved":               {},
		"aged by its file's time":      {reserves: true, untimed: true},
	} {
		synctest.Test(t, func(t *testing.T) {
			must := func(err error) {
				t.Helper()
				if err != nil {
					t.Fatal(name, err)
				}
			}
			disk := vfstest.NewMem(capacity)
			o := options(disk, Config{TailAfter: 2})
			l := &tailed{t: t, Log: openFresh(t, o)}
			if c.untimed {
				b := plain(1, 100, record.NoTimestamp)
				_, err := l.Append(b, 0, record.FromClient)
				must(err)
				l.want = b
			}
			if c.reserves && !l.add(3, 100).InMemory {
				t.Fatal("the segment has no tail")
			}
			time.Sleep(3 * tailDelay)
			if c.restarts {
				synced, err := l.Sync()
				must(err)
				must(l.Close())
				o.Checkpoint = &synced
				l.Log = openFresh(t, o)
			}
			defer l.Close()
			last := l.add(4, excessFrom/4)
			file, err := disk.OpenReadWrite(last.Segment.Name())
			must(err)
			must(file.Allocate(last.Position+last.Length, excess)) // as XFS does by itself
			must(file.Close())
			must(l.Roll())
			time.Sleep(3 * tailDelay)
			free, err := disk.Free("data")
			must(err)
			if used := capacity - free; used < excess != c.freed {
				t.Errorf("%s: %d bytes take %d on the disk", name, len(l.want), used)
			}
			l.checkReads()
		})
	}
}
