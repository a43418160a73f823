package simnet

import (
	"errors"
	"io"
	"net"
	"os"
	"strings"
	"syscall"
	"testing"
	"time"
)

func readFails(t *testing.T, c net.Conn, want error) {
	t.Helper()
	_ = c.SetReadDeadline(time.Now().Add(time.Minute))
	if _, err := c.Read(make([]byte, 1)); !errors.Is(err, want) {
		t.Fatalf("read: %v, want %v", err, want)
	}
	_ = c.SetReadDeadline(time.Time{})
}

func TestKillResetsOnlyWithUnreadData(t *testing.T) {
	for wait, want := range map[time.Duration]error{0: io.EOF, time.Second: syscall.ECONNRESET} {
		bubble(t, Options{}, func(t *testing.T, w *world) {
			write(t, w.x, "before")
			time.Sleep(wait)
			w.b.Kill()
			write(t, w.x, "after")
			readFails(t, w.x, want)
		})
	}
}

func TestRejectResetsOnlyTheSender(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, w *world) {
		w.Impair(ipB, ipA, Defect{Reject: true, Port: 9092})
		write(t, w.y, "to another port")
		read(t, w.x, "to another port")
		repair := w.Impair(ipA, ipB, Defect{Reject: true, Port: 9092})
		readFails(t, w.x, os.ErrDeadlineExceeded)
		write(t, w.x, "rejected")
		readFails(t, w.x, syscall.ECONNRESET)
		_ = w.x.Close()
		readFails(t, w.y, os.ErrDeadlineExceeded)
		if err := dial(w.a, ipB+":9092", time.Second); !errors.Is(err, syscall.ECONNREFUSED) {
			t.Errorf("dial: %v", err)
		}
		repair()
		write(t, w.y, "to a closed socket")
		readFails(t, w.y, syscall.ECONNRESET)
	})
}

func TestLargeWriteBlocksItsConnection(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, w *world) {
		repair := w.Impair(ipA, ipB, Defect{MTU: 5})
		for _, s := range []string{"small", "too large", "!"} {
			write(t, w.x, s)
		}
		read(t, w.y, "small")
		readFails(t, w.y, os.ErrDeadlineExceeded)
		time.AfterFunc(time.Second, repair)
		read(t, w.y, "too large!")
	})
}

func TestSilenceSparesNewConnections(t *testing.T) {
	bubble(t, Options{}, func(t *testing.T, w *world) {
		write(t, w.x, "hello")
		read(t, w.y, "hello")
		w.Silence(func(c Connection) bool { return c.From == ipA && c.Port == 9092 && string(c.Head) == "hello" })
		write(t, w.y, "lost")
		_ = w.y.Close()
		readFails(t, w.x, os.ErrDeadlineExceeded)
		w.connect(t)
		write(t, w.x, "new")
		read(t, w.y, "new")
	})
}

func TestLossAndBandwidthDelay(t *testing.T) {
	for _, d := range []Defect{{LossPercent: 10}, {BytesPerSecond: 4500}} {
		bubble(t, Options{}, func(t *testing.T, w *world) {
			w.Impair(ipA, ipB, d)
			began := time.Now()
			message := strings.Repeat("x", 100)
			for range 1000 {
				write(t, w.x, message)
				read(t, w.y, message)
			}
			if took := time.Since(began); took < 16*time.Second || took > 28*time.Second {
				t.Errorf("%+v: took %v of fake time, want about 22 s", d, took)
			}
		})
	}
}
