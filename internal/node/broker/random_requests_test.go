package broker_test

import (
	"bufio"
	"encoding/binary"
	"errors"
	"fmt"
	"io"
	"math"
	"math/rand/v2"
	"net"
	"reflect"
	"sync"
	"testing"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/nodetest"
	"chronik/internal/testing/testkit"
)

// randomRequests fills the fields of requests at random: with extremes, nulls, duplicates, and
// sometimes with names that exist.
type randomRequests struct {
	*rand.Rand
	topic [16]byte // the ID of an existing topic
}

var (
	randomTexts = []string{"", "t", "t", "t", "u", "..", "a b", "__consumer_offsets", "__cluster_metadata", "range", "consumer", "g", "g", "-1", "0",
		"retention.ms", "cleanup.policy", "compact", "1", "\x00\xff", string(make([]byte, 300))}
	randomNumbers = []int64{0, 0, 0, 1, 1, 2, 3, -1, -1, -2, -3, -4, -5, -6, 5, 100, math.MaxInt8, math.MinInt8, math.MaxInt16, math.MinInt16,
		math.MaxInt32, math.MinInt32, math.MaxInt64, math.MinInt64}
)

func (s *randomRequests) fill(v reflect.Value, depth int) {
	switch v.Kind() {
	case reflect.Bool:
		v.SetBool(s.IntN(2) == 0)
	case reflect.Int8, reflect.Int16, reflect.Int32, reflect.Int64:
		n := randomNumbers[s.IntN(len(randomNumbers))]
		if v.OverflowInt(n) {
			n %= 3
		}
		v.SetInt(n)
	case reflect.Uint16, reflect.Uint32:
		v.SetUint(uint64(s.IntN(5)))
	case reflect.Float64:
		v.SetFloat([]float64{0, -1, math.NaN(), math.Inf(1), 10}[s.IntN(5)])
	case reflect.String:
		v.SetString(randomTexts[s.IntN(len(randomTexts))])
	case reflect.Pointer:
		if s.IntN(3) > 0 {
			v.Set(reflect.New(v.Type().Elem()))
			s.fill(v.Elem(), depth)
		}
	case reflect.Array: // a topic ID
		if s.IntN(2) == 0 && v.Len() == 16 {
			v.Set(reflect.ValueOf(s.topic).Convert(v.Type()))
		}
	case reflect.Slice:
		s.fillSlice(v, depth)
	case reflect.Struct:
		for i := range v.NumField() {
			if f := v.Type().Field(i); f.IsExported() && f.Name != "Version" && f.Name != "UnknownTags" {
				s.fill(v.Field(i), depth+1)
			}
		}
	}
}

func (s *randomRequests) fillSlice(v reflect.Value, depth int) {
	if s.IntN(10) == 0 {
		return // null
	}
	if v.Type().Elem().Kind() == reflect.Uint8 {
		b := make([]byte, s.IntN(100))
		for i := range b {
			b[i] = byte(s.Uint32() >> s.IntN(25))
		}
		v.SetBytes(b)
		return
	}
	n := s.IntN(4)
	if depth < 2 && s.IntN(30) == 0 {
		n = 40
	}
	v.Set(reflect.MakeSlice(v.Type(), n, n))
	for i := range n {
		if d, ok := v.Index(i).Addr().Interface().(interface{ Default() }); ok {
			d.Default()
		}
		s.fill(v.Index(i), depth+1)
	}
}

// shortenWaits limits the timeouts in a request.
func shortenWaits(r kmsg.Request) {
	v := reflect.ValueOf(r).Elem()
	for _, name := range []string{"TimeoutMillis", "MaxWaitMillis", "RebalanceTimeoutMillis", "SessionTimeoutMillis"} {
		if f := v.FieldByName(name); f.IsValid() && f.Int() > 50 {
			f.SetInt(50)
		}
	}
}

// Every API is called in all versions with random fields. The node must respond with a message that
// can be decoded, or close the connection, and release the memory of the request.
func TestRandomRequests(t *testing.T) {
	nodetest.Run(t, func(t *testing.T) {
		n := nodetest.Start(t, "partitions.max=500", "group.initial.rebalance.delay.ms=0")
		nodetest.Produce(t, n, "t", 0, 10)
		addrs, _ := n.Serves()
		topicID := n.Controller.Image().Topic("t").ID
		rounds := 40
		if testing.Short() {
			rounds = 4
		}
		var wait sync.WaitGroup
		for worker := range 4 {
			wait.Go(func() {
				s := &randomRequests{rand.New(rand.NewPCG(uint64(worker), 77)), topicID}
				c := &rawClient{t: t, addr: addrs[0]}
				defer c.close()
				for range rounds {
					for _, k := range kafkaapi.Table() {
						version := k.MinVersion + int16(s.IntN(int(k.MaxVersion-k.MinVersion)+1))
						r := kmsg.RequestForKey(k.Key)
						r.SetVersion(version)
						s.fill(reflect.ValueOf(r).Elem(), 0)
						shortenWaits(r)
						if err := c.ask(r); err != nil {
							t.Errorf("%s version %d: %v\n%+v", kmsg.NameForKey(k.Key), version, err, r)
						}
					}
				}
			})
		}
		wait.Wait()
		nodetest.Produce(t, n, "afterwards", 0, 10)
		if err := n.Ready(); err != nil {
			t.Error(err)
		}
		testkit.Eventually(t, "all memory is released", func() bool {
			st := n.Server.Stats()
			return st.RequestBytesHeld+st.DecodedBytesHeld+st.ResponseBytesHeld == 0
		})
	})
}

// rawClient sends requests without validation.
type rawClient struct {
	t    *testing.T
	addr string
	conn net.Conn
	r    *bufio.Reader
	id   int32
}

func (c *rawClient) close() {
	if c.conn != nil {
		_ = c.conn.Close()
		c.conn = nil
	}
}

// ask sends a request and checks the response. A connection that the node closes is not an error.
func (c *rawClient) ask(r kmsg.Request) error {
	resp, err := c.request(r)
	if resp == nil || err != nil {
		return err
	}
	return unknownErrors(reflect.ValueOf(resp).Elem())
}

// request sends a request and decodes the response; nil if there is none or the node closes the
// connection.
func (c *rawClient) request(r kmsg.Request) (kmsg.Response, error) {
	if c.conn == nil {
		conn, err := nodetest.Dial(c.t)(c.t.Context(), "tcp", c.addr)
		if err != nil {
			return nil, err
		}
		c.conn, c.r = conn, bufio.NewReader(conn)
	}
	c.id++
	_ = c.conn.SetDeadline(time.Now().Add(10 * time.Minute))
	if _, err := c.conn.Write(kmsg.NewRequestFormatter(kmsg.FormatterClientID("random")).AppendRequest(nil, r, c.id)); err != nil {
		c.close()
		return nil, nil
	}
	if p, ok := r.(*kmsg.ProduceRequest); ok && p.Acks == 0 {
		c.close() // it has no response
		return nil, nil
	}
	var head [8]byte
	if _, err := io.ReadFull(c.r, head[:]); err != nil {
		c.close()
		var timeout net.Error
		if errors.As(err, &timeout) && timeout.Timeout() {
			return nil, fmt.Errorf("no response: %w", err)
		}
		return nil, nil
	}
	body := make([]byte, int(binary.BigEndian.Uint32(head[:]))-4)
	if _, err := io.ReadFull(c.r, body); err != nil {
		return nil, fmt.Errorf("incomplete response: %w", err)
	}
	if got := int32(binary.BigEndian.Uint32(head[4:])); got != c.id {
		return nil, fmt.Errorf("response with correlation ID %d, want %d", got, c.id)
	}
	resp := r.ResponseKind()
	resp.SetVersion(r.GetVersion())
	if r.IsFlexible() && r.Key() != 18 {
		body = body[1:]
	}
	if err := resp.ReadFrom(body); err != nil {
		return nil, fmt.Errorf("decode the response: %w: %x", err, body)
	}
	return resp, nil
}

// unknownErrors returns an error if a response contains UNKNOWN_SERVER_ERROR, which marks an
// unhandled case.
func unknownErrors(v reflect.Value) error {
	switch v.Kind() {
	case reflect.Struct:
		if code := v.FieldByName("ErrorCode"); code.IsValid() && code.Kind() == reflect.Int16 && int16(code.Int()) == kafka.ErrUnknownServerError.Code {
			return fmt.Errorf("UNKNOWN_SERVER_ERROR: %+v", v.Interface())
		}
		for i := range v.NumField() {
			if err := unknownErrors(v.Field(i)); err != nil {
				return err
			}
		}
	case reflect.Slice:
		if v.Type().Elem().Kind() != reflect.Struct {
			return nil
		}
		for i := range v.Len() {
			if err := unknownErrors(v.Index(i)); err != nil {
				return err
			}
		}
	}
	return nil
}
