package publish

import (
	"bytes"
	"context"
	"io"
	"testing"
)

// TestPacedPacks checks that a pack is read in steps, each of which waits for the rate of uploads.
func TestPacedPacks(t *testing.T) {
	content, paced := bytes.Repeat([]byte("pack"), 1<<20), int64(0)
	p := newPaced(t.Context(), content, func(_ context.Context, n int64) error {
		if paced += n; n > paceStep {
			t.Errorf("%d bytes at once", n)
		}
		return nil
	})
	got := make([]byte, len(content))
	if _, err := io.ReadFull(p, got); err != nil || !bytes.Equal(got, content) || paced != int64(len(content)) {
		t.Errorf("%v, %d bytes were paced", err, paced)
	}
}
