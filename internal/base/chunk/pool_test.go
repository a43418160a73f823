package chunk

import (
	"bytes"
	"reflect"
	"testing"

	"chronik/internal/base/vfs"
)

func fill(p *Pool, limit int64) (all []*Chunk) {
	for c := p.Get(limit); c != nil; c = p.Get(limit) {
		all = append(all, c)
	}
	return all
}

func TestChunksAreAlignedAndSeparate(t *testing.T) {
	var p Pool
	all := fill(&p, 100*Size+1)
	if len(all) != 100 {
		t.Fatalf("%d chunks fit the limit, want 100", len(all))
	}
	for i, c := range all {
		copy(c.Bytes[:], bytes.Repeat([]byte{byte(i)}, Size))
	}
	for i, c := range all {
		if reflect.ValueOf(c.Bytes).Pointer()%vfs.BlockSize != 0 || bytes.Count(c.Bytes[:], []byte{byte(i)}) != Size {
			t.Errorf("chunk %d is not aligned, or shares its bytes", i)
		}
	}
}

func TestLentChunkIsNotReused(t *testing.T) {
	var p Pool
	var loan Loan
	c := p.Get(Size)
	copy(c.Bytes[:], "record")
	loan.Add(c, 0, 6)
	lent := loan.Pieces[0]
	if c.Release(); p.Get(Size) != nil || string(lent) != "record" {
		t.Fatal("a chunk was freed during its loan")
	}
	if loan.Return(); string(lent) == "record" || p.Get(Size) != c {
		t.Error("the chunk was not overwritten and freed after its loan")
	}
}

func TestTrimKeepsWhatIsHeldOrWasNeeded(t *testing.T) {
	const slabBytes = slabChunks * Size
	var p Pool
	all := fill(&p, 3*slabBytes)
	held := all[slabChunks]
	held.Hold()
	for _, c := range all {
		c.Release()
	}
	for _, slabs := range []int64{3, 2, 2} {
		if p.Trim(); p.Mapped() != slabs*slabBytes {
			t.Fatalf("%d bytes remain, want %d", p.Mapped(), slabs*slabBytes)
		}
	}
	held.Release()
	if p.Trim(); p.Mapped() != 0 || len(fill(&p, slabBytes)) != slabChunks {
		t.Error("the pool did not shrink to nothing, and grow again")
	}
}

func TestFreeChunkCannotBeHeld(t *testing.T) {
	var p Pool
	c := p.Get(Size)
	c.Release()
	defer func() {
		if recover() == nil {
			t.Error("no panic")
		}
	}()
	c.Hold()
}
