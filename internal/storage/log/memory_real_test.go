//go:build integration

package log

import (
	"fmt"
	"testing"

	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Thousands of logs are open that nobody uses.
func TestIdleLogIsSmall(t *testing.T) {
	mem := vfstest.NewMem(0)
	files := NewFiles(mem, 64, nil)
	size := testkit.HeapOf(1000, func(i int) any {
		l, err := Open(Options{FS: mem, Dir: fmt.Sprintf("partitions/%032d", i), Files: files, Checkpoint: &Checkpoint{}})
		if err != nil {
			t.Fatal(err)
		}
		return l
	})
	if t.Logf("%d bytes", size); size > 2200 {
		t.Errorf("an empty log takes %d bytes, want at most 2200", size)
	}
}
