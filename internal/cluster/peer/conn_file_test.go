package peer

import (
	"bytes"
	"errors"
	"io"
	"math/rand/v2"
	"path/filepath"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/crc32c"
	"chronik/internal/base/vfs"
)

// newSection returns a section of a real file that is larger than the buffers of a socket.
func newSection(t *testing.T) (Section, []byte) {
	content := make([]byte, 9<<20)
	_, _ = rand.NewChaCha8([32]byte{}).Read(content)
	f, err := vfs.OS{}.Create(filepath.Join(t.TempDir(), "segment"))
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	if _, err := f.WriteAt(content, 0); err != nil {
		t.Fatal(err)
	}
	content = content[1000 : len(content)-1000]
	return Section{File: f, Position: 1000, Length: int64(len(content)), CRC: crc32c.Sum(content)}, content
}

// sendSection sends a frame with a section between two other frames, from a file that sendfile
// can read and from one that must be copied.
func sendSection(t *testing.T, change func(Section) error, check func(t *testing.T, to *Conn, content []byte, sent <-chan error)) {
	for _, how := range []string{"file", "copy"} {
		t.Run(how, func(t *testing.T) {
			onEachNetwork(t, func(t *testing.T, nw network) {
				from, to := nw.dataPair(t, nil)
				s, content := newSection(t)
				if err := change(s); err != nil {
					t.Fatal(err)
				}
				if how == "copy" {
					s.File = vfs.Copied{File: s.File}
				}
				from.EndFrame(append(from.BeginFrame(1), "before"...))
				from.EndFrameWith(append(from.BeginFrame(2), "head"...), s)
				from.EndFrame(append(from.BeginFrame(3), "after"...))
				if copied := len(from.out) > len(content); copied != (how == "copy" || nw.simulated) || from.Buffered() < len(content) {
					t.Errorf("%d bytes in memory, %d buffered", len(from.out), from.Buffered())
				}
				sent := make(chan error, 1)
				go func() { sent <- from.Flush() }()
				check(t, to, content, sent)
			})
		})
	}
}

func TestFrameWithSection(t *testing.T) {
	sendSection(t, func(Section) error { return nil }, func(t *testing.T, to *Conn, content []byte, sent <-chan error) {
		for i, want := range [][]byte{[]byte("before"), append([]byte("head"), content...), []byte("after")} {
			if f, err := to.ReadFrame(); err != nil || int(f.Type) != i+1 || !bytes.Equal(f.Body, want) {
				t.Fatalf("frame %d: type %d, %d bytes, %v", i+1, f.Type, len(f.Body), err)
			}
		}
		if err := <-sent; err != nil {
			t.Error(err)
		}
	})
}

// readSection returns the error of a connection that ends before a whole frame with a section.
func readSection(t *testing.T, c *Conn) error {
	f, err := c.ReadFrame()
	if err == nil {
		f, err = c.ReadFrame()
	}
	if err == nil {
		t.Fatalf("received a frame of type %d", f.Type)
	}
	return err
}

func TestChangedSectionIsRejected(t *testing.T) {
	change := func(s Section) error {
		_, err := s.File.WriteAt([]byte("another history"), 1<<20)
		return err
	}
	sendSection(t, change, func(t *testing.T, to *Conn, _ []byte, sent <-chan error) {
		if err := readSection(t, to); !strings.Contains(err.Error(), "checksum mismatch") {
			t.Error(err)
		}
		<-sent
	})
}

func TestTruncatedSectionEndsTheConnection(t *testing.T) {
	change := func(s Section) error { return s.File.Truncate(1 << 20) }
	sendSection(t, change, func(t *testing.T, to *Conn, _ []byte, sent <-chan error) {
		_ = readSection(t, to)
		if err := <-sent; !errors.Is(err, io.ErrUnexpectedEOF) {
			t.Errorf("Flush returned %v", err)
		}
	})
}

func TestOversizedSection(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		c, _ := nw.dataPair(t, func(o *Options) { o.Limits.DataFrame = 1000 })
		s, _ := newSection(t)
		c.EndFrameWith(c.BeginFrame(1), s)
		if err := c.Flush(); err == nil || !strings.Contains(err.Error(), "exceeds the limit") {
			t.Errorf("Flush returned %v", err)
		}
	})
}

func TestStalledPeerDoesNotBlockASection(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		c, _ := nw.dataPair(t, func(o *Options) { o.Limits.WriteStall = 100 * time.Millisecond })
		s, _ := newSection(t)
		var err error
		for err == nil { // until the buffers of the sockets are full
			c.EndFrameWith(c.BeginFrame(1), s)
			err = c.Flush()
		}
		if !errors.Is(err, errStalled) {
			t.Errorf("Flush returned %v", err)
		}
	})
}
