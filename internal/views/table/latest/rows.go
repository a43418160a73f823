package latest

import "math/bits"

// rowSet has some rows of a file. It takes at most four bytes for each of those, and at most a bit
// for each of the file's.
type rowSet struct {
	list   []int32 // in any order; unused once there is a bitmap
	bitmap []uint64
}

// mark adds a row to the file's marked rows, unless it is there.
func (f *file) mark(row int32) {
	s := &f.marked
	if s.bitmap != nil {
		s.bitmap[row/64] |= 1 << (row % 64)
		return
	}
	if s.list = append(s.list, row); int64(len(s.list)) > f.rows/32 {
		*s = rowSet{bitmap: f.marks()}
	}
}

func (s *rowSet) empty() bool { return s.list == nil && s.bitmap == nil }

// marks returns the marked rows.
func (f *file) marks() bitmap {
	if f.marked.bitmap != nil {
		return f.marked.bitmap
	}
	b := make(bitmap, (f.rows+63)/64)
	for _, row := range f.marked.list {
		b[row/64] |= 1 << (row % 64)
	}
	return b
}

type bitmap []uint64

func (b bitmap) has(row int) bool { return b[row/64]&(1<<(row%64)) != 0 }

func (b bitmap) count() (n int64) {
	for _, word := range b {
		n += int64(bits.OnesCount64(word))
	}
	return n
}
