//go:build !portable

package vfs

import (
	"bytes"
	"path/filepath"
	"testing"

	"golang.org/x/sys/unix"
)

func TestReadOnce(t *testing.T) {
	f, err := OS{}.Create(filepath.Join(t.TempDir(), "file"))
	if err != nil {
		t.Fatal(err)
	}
	defer func() { _ = f.Close() }()
	content := bytes.Repeat([]byte("0123456789abcde"), 100_000)
	if _, err := f.WriteAt(content, 0); err != nil {
		t.Fatal(err)
	}
	want := content[7:]
	if _, err := unix.Preadv2(int(f.OSFile().Fd()), [][]byte{{0}}, 0, unix.RWF_DONTCACHE); err != nil {
		want = nil // the caller reads it all
	}
	got := make([]byte, len(content))
	if n := ReadOnce(f, got, 7); !bytes.Equal(got[:n], want) {
		t.Errorf("read %d bytes, want %d", n, len(want))
	}
}
