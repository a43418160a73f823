package listener

import (
	"bytes"
	"context"
	"math/rand/v2"
	"os"
	"path/filepath"
	"slices"
	"sync"
	"sync/atomic"
	"testing"
	"testing/synctest"

	"chronik/internal/base/chunk"
	"chronik/internal/base/vfs"
	"chronik/internal/base/wire"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

// segment returns a file with random content and the file position 17.
func segment(t *testing.T, size int) (*os.File, []byte) {
	t.Helper()
	content := make([]byte, size)
	r := rand.NewChaCha8([32]byte{1})
	_, _ = r.Read(content)
	name := filepath.Join(t.TempDir(), "segment")
	if err := os.WriteFile(name, content, 0o600); err != nil {
		t.Fatal(err)
	}
	f, err := os.Open(name)
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = f.Close() })
	if _, err := f.Seek(17, 0); err != nil {
		t.Fatal(err)
	}
	return f, content
}

// fickleLender has a file's content in memory, except at every fifth request.
type fickleLender struct {
	*os.File
	content []byte
	asked   int
}

func (l *fickleLender) Under() vfs.File { return nil }

func (l *fickleLender) Lend(to *chunk.Loan, offset, length int64) bool {
	if l.asked++; l.asked%5 == 0 {
		return false
	}
	to.Pieces = slices.AppendSeq(to.Pieces, slices.Chunk(l.content[offset:offset+length], 32<<10))
	return true
}

func (l *fickleLender) Stored(_, length int64) (int64, error) { return min(length, 70_001), nil }

func testPayload(t *testing.T, nw network, connect func(*server) *client, change func(*Options), sendfile bool) {
	f, content := segment(t, 9<<20)
	large := bytes.Repeat([]byte("large"), 100_000)
	var released atomic.Int64
	s := nw.start(t, func(context.Context, *kafkaapi.Request) kafkaapi.Reply {
		return func(context.Context) kafkaapi.Response {
			lender := &fickleLender{File: f, content: content}
			return kafkaapi.Response{Payload: &wire.Payload{
				Parts: []wire.Part{
					{Bytes: []byte("lent")}, {File: f, Lender: lender, Off: 3, Len: 6 << 20}, {Bytes: []byte("and")}, {},
					{File: f, Lender: lender, Off: 9, Len: 5000}, {File: f, Lender: lender, Off: 1, Len: 2 << 20},
					{Bytes: []byte("head")}, {File: f, Off: 100, Len: 5 << 20}, {Bytes: []byte("middle")}, {Bytes: large},
					{File: f, Off: 7, Len: 33}, {File: f, Off: 8 << 20, Len: 1 << 20}, {Bytes: []byte("tail")},
				},
				Release: func() { released.Add(1) },
			}}
		}
	}, change)
	want := slices.Concat([]byte("lent"), content[3:3+6<<20], []byte("and"), content[9:5009], content[1:1+2<<20])
	want = append(append(want, "head"...), content[100:100+5<<20]...)
	want = append(append(want, "middle"...), large...)
	want = append(append(want, content[7:40]...), content[8<<20:]...)
	want = append(want, "tail"...)
	var clients sync.WaitGroup
	for range 3 {
		c := connect(s)
		clients.Go(func() {
			for i := range int32(3) {
				_, _ = c.Write(formatter.AppendRequest(nil, heartbeat("g"), i))
				if id, body, err := c.tryReceive(); err != nil || id != i || body[0] != 0 || !bytes.Equal(body[1:], want) {
					t.Errorf("response %d: %d bytes that differ from the payload of %d bytes: %v", id, len(body)-1, len(want), err)
					return
				}
			}
		})
	}
	clients.Wait()
	// The server releases a payload shortly after the client has received it.
	testkit.Eventually(t, "all 9 payloads are released", func() bool { return released.Load() == 9 && s.Stats().ResponseBytesHeld == 0 })
	if at, _ := f.Seek(0, 1); at != 17 {
		t.Errorf("the file position changed to %d", at)
	}
	if got := s.Stats().BytesSendfile > 0; got != sendfile {
		t.Errorf("sendfile used: %v, want %v", got, sendfile)
	}
}

// Without a socket, sections of files are copied.
func TestFileSectionsAreCopied(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		testPayload(t, simulated(), func(s *server) *client { return dial(t, s) }, nil, false)
	})
}

// Small sections share the output buffer, which has to be sent whenever it is full.
func TestManySmallSections(t *testing.T) {
	onEachNetwork(t, func(t *testing.T, nw network) {
		f, content := segment(t, 1<<20)
		random := rand.New(rand.NewPCG(1, 2))
		var parts []wire.Part
		var want []byte
		for i := range int64(300) {
			fields := content[:random.IntN(2*smallBuffer)]
			length := 1 + random.Int64N(smallPart)
			parts = append(parts, wire.Part{Bytes: fields}, wire.Part{File: f, Off: i, Len: length})
			want = append(want, fields...)
			want = append(want, content[i:i+length]...)
		}
		s := nw.start(t, func(context.Context, *kafkaapi.Request) kafkaapi.Reply {
			return func(context.Context) kafkaapi.Response {
				return kafkaapi.Response{Payload: &wire.Payload{Parts: parts}}
			}
		}, nil)
		c := dial(t, s)
		c.send(1, heartbeat("g"))
		if _, body, err := c.tryReceive(); err != nil || !bytes.Equal(body[1:], want) {
			t.Fatalf("%d bytes that differ from the payload of %d bytes: %v", len(body)-1, len(want), err)
		}
		if n := s.Stats().BytesSendfile; n > 0 {
			t.Errorf("sendfile carried %d bytes", n)
		}
		testkit.Eventually(t, "the buffers are released", func() bool { return s.Stats().ResponseBytesHeld == 0 })
	})
}

// onEachSectionSize runs a test with a section that is copied, and with one that is sent in place.
func onEachSectionSize(t *testing.T, test func(t *testing.T, nw network, length int64)) {
	for _, length := range []int64{smallPart, smallPart + 1} {
		onEachNetwork(t, func(t *testing.T, nw network) { test(t, nw, length) })
	}
}

// When a file turns out to be too short, the length of the response has been sent, so that the
// connection must be closed.
func TestShortFileClosesConnection(t *testing.T) {
	onEachSectionSize(t, func(t *testing.T, nw network, length int64) {
		f, _ := segment(t, 1000)
		released := make(chan struct{})
		s := nw.start(t, func(context.Context, *kafkaapi.Request) kafkaapi.Reply {
			return func(context.Context) kafkaapi.Response {
				return kafkaapi.Response{Payload: &wire.Payload{
					Parts:   []wire.Part{{Bytes: []byte("head")}, {File: f, Off: 500, Len: length}, {Bytes: []byte("tail")}},
					Release: func() { close(released) },
				}}
			}
		}, nil)
		c := dial(t, s)
		c.send(1, heartbeat("g"))
		if _, body, err := c.tryReceive(); err == nil || isTimeout(err) || bytes.Contains(body, []byte("tail")) {
			t.Fatalf("received %d bytes, %v", len(body), err)
		}
		<-released
	})
}

func TestClosedFileClosesConnection(t *testing.T) {
	onEachSectionSize(t, func(t *testing.T, nw network, length int64) {
		f, _ := segment(t, 1000)
		_ = f.Close()
		s := nw.start(t, func(context.Context, *kafkaapi.Request) kafkaapi.Reply {
			return func(context.Context) kafkaapi.Response {
				return kafkaapi.Response{Payload: &wire.Payload{Parts: []wire.Part{{File: f, Len: length}}}}
			}
		}, nil)
		c := dial(t, s)
		c.send(1, heartbeat("g"))
		if _, _, err := c.tryReceive(); err == nil || isTimeout(err) {
			t.Fatal("the connection is still open:", err)
		}
	})
}
