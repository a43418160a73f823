package sim

import (
	"bufio"
	"context"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"net"
	"net/http"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/testing/sim/simnet"
)

// caller is a client process that sends single Kafka requests without retries.
type caller struct {
	*cluster
	process   *simnet.Process
	formatter *kmsg.RequestFormatter
	conns     map[int]net.Conn // by node
	last      int32            // correlation ID
}

func newCaller(c *cluster, process *simnet.Process, clientID string) *caller {
	return &caller{cluster: c, process: process, formatter: kmsg.NewRequestFormatter(kmsg.FormatterClientID(clientID)), conns: map[int]net.Conn{}}
}

// call sends a request to a node and returns the response. After an error the outcome of the
// request is unknown.
func (c *caller) call(node int, req kmsg.Request, limit time.Duration) (kmsg.Response, error) {
	deadline := time.Now().Add(limit)
	conn := c.conns[node]
	if conn == nil {
		ctx, cancel := context.WithDeadline(context.Background(), deadline)
		defer cancel()
		var err error
		if conn, err = c.process.Dial(ctx, "tcp", fmt.Sprintf("%s:%d", c.nodeIP(node), kafkaPort)); err != nil {
			return nil, err
		}
		c.conns[node] = conn
	}
	resp, err := c.exchange(conn, req, deadline)
	if err != nil {
		_ = conn.Close()
		delete(c.conns, node)
	}
	return resp, err
}

func (c *caller) exchange(conn net.Conn, req kmsg.Request, deadline time.Time) (kmsg.Response, error) {
	if err := conn.SetDeadline(deadline); err != nil {
		return nil, err
	}
	c.last++
	if _, err := conn.Write(c.formatter.AppendRequest(nil, req, c.last)); err != nil {
		return nil, err
	}
	var head [8]byte
	if _, err := io.ReadFull(conn, head[:]); err != nil {
		return nil, err
	}
	body := make([]byte, binary.BigEndian.Uint32(head[:])-4)
	if _, err := io.ReadFull(conn, body); err != nil {
		return nil, err
	}
	if got := int32(binary.BigEndian.Uint32(head[4:])); got != c.last {
		return nil, fmt.Errorf("got the response to request %[2]d, want %[1]d", c.last, got)
	}
	resp := req.ResponseKind()
	if resp.IsFlexible() { // the header's tags, always empty
		body = body[1:]
	}
	return resp, resp.ReadFrom(body)
}

// callLimit is the timeout of requests that do not wait for other clients.
const callLimit = 2 * time.Second

// coordinator requests a group's coordinator from a node.
func (c *caller) coordinator(node int, group string) (int, error) {
	req := kmsg.NewPtrFindCoordinatorRequest()
	req.Version, req.CoordinatorKeys = 4, []string{group}
	resp, err := c.call(node, req, 6*time.Second)
	if err != nil {
		return 0, err
	}
	rows := resp.(*kmsg.FindCoordinatorResponse).Coordinators
	if len(rows) != 1 {
		return 0, fmt.Errorf("FindCoordinator for one group returned %d rows", len(rows))
	}
	return int(rows[0].NodeID), kerr.ErrorForCode(rows[0].ErrorCode)
}

func (c *caller) leaderOf(node int, p int32) (leader int, id [16]byte, err error) {
	req := kmsg.NewPtrMetadataRequest()
	req.Version = 12
	one := kmsg.NewMetadataRequestTopic()
	one.Topic = kmsg.StringPtr(topic)
	req.Topics = append(req.Topics, one)
	resp, err := c.call(node, req, 5*time.Second)
	if err != nil {
		return -1, id, err
	}
	t := resp.(*kmsg.MetadataResponse).Topics[0]
	if err := kerr.ErrorForCode(t.ErrorCode); err != nil {
		return -1, id, err
	}
	for _, row := range t.Partitions {
		if row.Partition == p {
			return int(row.Leader), t.TopicID, kerr.ErrorForCode(row.ErrorCode)
		}
	}
	return -1, id, fmt.Errorf("unknown partition %d", p)
}

// produce sends a batch with acks=all and returns its offset. The leader has until the timeout.
func (c *caller) produce(leader int, id [16]byte, p int32, batch []byte, timeout time.Duration) (int64, error) {
	req := kmsg.NewPtrProduceRequest()
	req.Version, req.Acks, req.TimeoutMillis = 13, -1, int32(timeout.Milliseconds())
	t := kmsg.NewProduceRequestTopic()
	t.TopicID = id
	row := kmsg.NewProduceRequestTopicPartition()
	row.Partition, row.Records = p, batch
	t.Partitions = append(t.Partitions, row)
	req.Topics = append(req.Topics, t)
	resp, err := c.call(leader, req, timeout+time.Second)
	if err != nil {
		return 0, err
	}
	got := resp.(*kmsg.ProduceResponse).Topics[0].Partitions[0]
	return got.BaseOffset, kerr.ErrorForCode(got.ErrorCode)
}

func (c *caller) close() {
	for id := 1; id <= len(c.nodes); id++ {
		if conn := c.conns[id]; conn != nil {
			_ = conn.Close()
		}
	}
	clear(c.conns)
}

// exchangeHTTP sends one request on a new connection.
func exchangeHTTP(process *simnet.Process, address, method, path, body string, limit time.Duration, header http.Header) (status int, text []byte, err error) {
	ctx, cancel := context.WithTimeout(context.Background(), time.Second)
	defer cancel()
	conn, err := process.Dial(ctx, "tcp", address)
	if err != nil {
		return 0, nil, err
	}
	defer conn.Close()
	req, err := http.NewRequest(method, "http://"+address+path, strings.NewReader(body))
	if err != nil {
		return 0, nil, err
	}
	req.Header = header
	if err := errors.Join(conn.SetDeadline(time.Now().Add(limit)), req.Write(conn)); err != nil {
		return 0, nil, err
	}
	resp, err := http.ReadResponse(bufio.NewReader(conn), req)
	if err != nil {
		return 0, nil, err
	}
	defer resp.Body.Close()
	text, err = io.ReadAll(resp.Body)
	return resp.StatusCode, text, err
}
