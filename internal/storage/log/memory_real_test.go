//go:build integration

package log

import (
	"fmt"
	"testing"

	"chronik/internal/base/record"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// Thousands of logs are open that nobody uses.
func TestIdleLogIsSmall(t *testing.T) {
	mem := vfstest.NewMem(0)
	files := NewFiles(mem, 64, nil)
	codecs := new(record.Codecs) // a node has one for all logs
	size := testkit.HeapOf(1000, func(i int) any {
		l, err := Open(Options{FS: mem, Dir: fmt.Sprintf("partitions/%032d", i), Files: files, Codecs: codecs, Checkpoint: &Checkpoint{}})
		if err != nil {
			t.Fatal(err)
		}
		return l
	})
	if t.Logf("%d bytes", size); size > 1800 {
		t.Errorf("an empty log takes %d bytes, want at most 1800", size)
	}
}
