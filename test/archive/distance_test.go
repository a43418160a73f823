//go:build integration

package archive

import (
	"math"
	"net"
	"strings"
	"testing"
	"time"
)

const (
	// farLatency and farRate are those of a connection to S3 in the same region.
	farLatency = 30 * time.Millisecond
	farRate    = 90e6      // bytes per second
	farStep    = 256 << 10 // bytes between two pauses
)

// distant returns the endpoint of a store that is as far away as S3: each request is delayed, and
// each connection has a limited rate.
func distant(t *testing.T, store string) string {
	l, err := net.Listen("tcp", "127.0.0.1:0")
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() { _ = l.Close() })
	go func() {
		for {
			c, err := l.Accept()
			if err != nil {
				return
			}
			go serveFar(c, strings.TrimPrefix(store, "http://"))
		}
	}()
	return "http://" + l.Addr().String()
}

func serveFar(client net.Conn, address string) {
	defer func() { _ = client.Close() }()
	store, err := net.Dial("tcp", address)
	if err != nil {
		return
	}
	defer func() { _ = store.Close() }()
	go func() {
		defer func() { _ = store.Close() }()
		forward(store, client, farLatency, math.MaxInt64)
	}()
	forward(client, store, 0, farRate)
}

// forward copies until one of the connections ends, at a rate in bytes per second.
func forward(to, from net.Conn, latency time.Duration, rate float64) {
	buffer := make([]byte, farStep)
	for free := time.Now(); ; {
		n, err := from.Read(buffer)
		if now := time.Now(); free.Before(now) {
			free = now
		}
		free = free.Add(time.Duration(float64(n) / rate * float64(time.Second)))
		time.Sleep(latency + time.Until(free))
		if _, e := to.Write(buffer[:n]); e != nil || err != nil {
			return
		}
	}
}
