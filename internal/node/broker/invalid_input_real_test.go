//go:build integration

package broker_test

import (
	"bytes"
	"crypto/tls"
	"encoding/binary"
	"math/rand/v2"
	"net"
	"os"
	"runtime"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/crc32c"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// invalidInput returns what hostile or broken clients, or clients at the wrong port, may send.
func invalidInput(r *rand.Rand) map[string][]byte {
	random := make([]byte, 200)
	for i := range random {
		random[i] = byte(r.Uint32())
	}
	frame := func(r kmsg.Request, version int16) []byte {
		r.SetVersion(version)
		return kmsg.NewRequestFormatter(kmsg.FormatterClientID("invalid")).AppendRequest(nil, r, 1)
	}
	fetch := kmsg.NewPtrFetchRequest()
	fetch.MaxWaitMillis, fetch.MinBytes, fetch.MaxBytes = 1<<31-1, 1<<20, 1<<20
	topic, partition := kmsg.NewFetchRequestTopic(), kmsg.NewFetchRequestTopicPartition()
	topic.Topic, partition.PartitionMaxBytes = "t", 1<<20
	topic.Partitions = append(topic.Partitions, partition)
	fetch.Topics = append(fetch.Topics, topic)
	join := kmsg.NewPtrJoinGroupRequest()
	join.Group, join.ProtocolType, join.SessionTimeoutMillis, join.RebalanceTimeoutMillis = "g", "consumer", 6000, 6000
	join.Protocols = append(join.Protocols, kmsg.JoinGroupRequestProtocol{Name: "range", Metadata: []byte{0}})
	whole := frame(kmsg.NewPtrMetadataRequest(), 9)
	hello := append([]byte("CHPR"), make([]byte, 8)...)
	binary.LittleEndian.PutUint32(hello[4:], 100)
	broken := bytes.Clone(hello)
	message := make([]byte, 100)
	binary.LittleEndian.PutUint32(broken[8:], crc32c.Sum(message))
	return map[string][]byte{
		"nothing": nil, "random": random, "start of a large frame": {6, 0, 0, 0, 1, 2, 3}, "half a request": whole[:len(whole)/2],
		"pipelined requests":   bytes.Repeat(whole, 300),
		"fetch":                frame(fetch, 12),
		"join":                 frame(join, 5),
		"HTTP":                 []byte("GET /metrics HTTP/1.1\r\nHost: localhost\r\n\r\n"),
		"HTTP event stream":    []byte("GET /v1/events HTTP/1.1\r\nHost: localhost\r\n\r\n"),
		"half a TLS hello":     {0x16, 3, 1, 2, 0, 1, 0, 1, 0xfc, 3, 3},
		"half a peer's hello":  hello,
		"invalid peer's hello": append(broken, message...),
	}
}

// descriptors returns the number of open file descriptors.
func descriptors(t *testing.T) int {
	t.Helper()
	entries, err := os.ReadDir("/proc/self/fd")
	if err != nil {
		t.Skip("no /proc")
	}
	return len(entries)
}

// Invalid input on any port does not affect other clients. After the connections are closed, no
// goroutine, file descriptor or memory reservation is left.
func TestInvalidInputOnAllPorts(t *testing.T) {
	nodetest.Real(t)
	c := nodetest.NewCluster(t, 3)
	n := c.Nodes[0]
	kafka, http := n.Serves()
	ports := []string{kafka[0], http, n.ClusterListener.Addr().String()}
	client := c.Client(kgo.DefaultProduceTopic("t"), kgo.AllowAutoTopicCreation())
	nodetest.ProduceAll(t, client, "t", 0, 10)
	c.AwaitFullISR("t")
	goroutines, files := runtime.NumGoroutine(), descriptors(t)
	r := rand.New(rand.NewPCG(1, 9))
	rounds := 8
	if testing.Short() {
		rounds = 2
	}
	for round := range rounds {
		var conns []net.Conn
		for range 8 {
			for name, text := range invalidInput(r) {
				for _, port := range ports {
					conn, err := net.Dial("tcp", port)
					if err != nil {
						t.Fatalf("%s: %v", name, err)
					}
					_ = conn.SetDeadline(time.Now().Add(10 * time.Minute))
					_, _ = conn.Write(text) // the node may have closed the connection
					conns = append(conns, conn)
				}
			}
		}
		nodetest.ProduceAll(t, client, "t", 10+20*round, 30+20*round)
		for i, conn := range conns {
			if tcp, ok := conn.(*net.TCPConn); ok && i%2 == 0 {
				_ = tcp.SetLinger(0) // Close sends a reset
			}
			_ = conn.Close()
		}
	}
	if _, err := tls.DialWithDialer(&net.Dialer{Timeout: 10 * time.Second}, "tcp", kafka[0], &tls.Config{InsecureSkipVerify: true}); err == nil {
		t.Error("TLS handshake with a plain listener succeeded")
	}
	testkit.Eventually(t, "the resources of the connections are released", func() bool {
		st := n.Server.Stats()
		return runtime.NumGoroutine() <= goroutines+10 && descriptors(t) <= files+10 && st.RequestBytesHeld+st.DecodedBytesHeld+st.ResponseBytesHeld == 0
	})
	nodetest.ProduceAll(t, client, "t", 1000, 1010)
	c.AwaitFullISR("t")
}
