package log

import (
	"bytes"
	"errors"
	"math/rand/v2"
	"slices"
	"syscall"
	"testing"
	"testing/synctest"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// TestRemains flips a bit anywhere in a log, often in a header. All batches of the damaged range
// remain, except the one with that bit.
func TestRemains(t *testing.T) {
	mem := vfstest.NewMem(0)
	o, _, all := filled(t, mem)
	for seed := range testkit.Seeds(t, 200, 1) {
		rng, fs := rand.New(rand.NewPCG(seed, 6)), mem.Clone()
		o.FS = fs
		l := openFresh(t, o)
		s := l.mu.segments[rng.IntN(len(l.mu.segments))]
		at := rng.Int64N([]int64{s.size, record.HeaderSize}[seed%2])
		if err := fs.Corrupt(s.data.path, at, 1<<rng.IntN(8)); err != nil {
			t.Fatal(err)
		}
		d := scrubbed(t, l)[0]
		var want []record.Batch
		position := d.Position
		for b := range record.Batches(all[sizeBelow(all, d.First):sizeBelow(all, d.End)]) {
			if at < position || at >= position+int64(len(b)) {
				want = append(want, b)
			}
			position += int64(len(b))
		}
		got, err := l.Remains(d)
		same := func(r Remnant, b record.Batch) bool {
			return bytes.Equal(r.Batch, b) && r.First == b.BaseOffset() && r.Next == b.NextOffset()
		}
		if err != nil || !slices.EqualFunc(got, want, same) {
			t.Fatalf("seed %d: byte %d in %+v: %d batches remain, want %d: %v", seed, at, d, len(got), len(want), err)
		}
	}
}

// A compacted range has the offsets 1, 3, 4, 6 and 8 of [0, 10). Only damage can hide a record.
func TestRemainsOfACompactedRange(t *testing.T) {
	type ranges = [][2]kafka.Offset
	for name, c := range map[string]struct {
		flip     kafka.Offset // 0 for none
		fault    vfstest.Rule
		mendable bool
		want     ranges
		err      error
	}{
		"all intact":      {mendable: true, want: ranges{{0, 2}, {2, 4}, {4, 5}, {5, 7}, {7, 10}}},
		"one damaged":     {flip: 4, mendable: true, want: ranges{{0, 2}, {2, 4}, {6, 7}, {7, 10}}},
		"end in doubt":    {flip: 1, want: ranges{{3, 4}, {4, 5}, {5, 7}, {7, 9}}},
		"bad sector":      {fault: vfstest.Rule{Op: vfstest.OpRead, Err: syscall.EIO}},
		"deleted file":    {fault: vfstest.Rule{Op: vfstest.OpOpen, Err: syscall.ENOENT}},
		"too many files":  {fault: vfstest.Rule{Op: vfstest.OpOpen, Err: syscall.EMFILE}, err: syscall.EMFILE},
		"short of memory": {fault: vfstest.Rule{Op: vfstest.OpRead, Err: syscall.ENOMEM}, err: syscall.ENOMEM},
	} {
		t.Run(name, func(t *testing.T) {
			synctest.Test(t, func(t *testing.T) {
				fs := vfstest.NewFault(vfstest.NewMem(0), clock.System{})
				o, _, all := filled(t, fs)
				l := openFresh(t, o)
				var content []byte
				for _, offset := range []kafka.Offset{1, 3, 4, 6, 8} {
					content = append(content, all[sizeBelow(all, offset):sizeBelow(all, offset+1)]...)
					if offset == c.flip {
						content[len(content)-1] ^= 1
					}
				}
				d := Damage{File: l.mu.segments[0].data.path + ".part", Length: int64(len(content)),
					End: 10, Mendable: c.mendable}
				file, err := fs.Create(d.File)
				if err != nil {
					t.Fatal(err)
				}
				if _, err := file.WriteAt(content, 0); errors.Join(err, file.Close()) != nil {
					t.Fatal("cannot write the range:", err)
				}
				c.fault.Path = d.File
				if c.fault.Err != nil {
					fs.Add(c.fault)
				}
				remains, err := l.Remains(d)
				var got ranges
				for _, r := range remains {
					got = append(got, [2]kafka.Offset{r.First, r.Next})
				}
				if !errors.Is(err, c.err) || !slices.Equal(got, c.want) {
					t.Errorf("got %v, %v; want %v, %v", got, err, c.want, c.err)
				}
			})
		})
	}
}
