//go:build integration

package vfs

import (
	"testing"
)

// TestCapacityWithoutReservedBlocks: what is neither free nor occupied is not counted, so that a
// disk whose free space is used up is 100 % full.
func TestCapacityWithoutReservedBlocks(t *testing.T) {
	dir := t.TempDir()
	capacity, err := OS{}.Capacity(dir)
	if err != nil {
		t.Fatal(err)
	}
	free, err := OS{}.Free(dir)
	if err != nil {
		t.Fatal(err)
	}
	st, err := statfs(dir)
	if err != nil {
		t.Fatal(err)
	}
	occupied := int64(st.Blocks-st.Bfree) * blockSize(&st)
	if slack := int64(1 << 30); capacity-free < occupied-slack || capacity-free > occupied+slack { // others write meanwhile
		t.Errorf("capacity %d, free %d, occupied %d", capacity, free, occupied)
	}
}
