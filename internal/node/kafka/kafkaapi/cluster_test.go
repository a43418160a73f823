package kafkaapi

import (
	"cmp"
	"context"
	"log/slog"
	"sync"
	"testing"
	"testing/synctest"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/controller"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/txn"
	"chronik/internal/testing/testkit"
	"chronik/internal/testing/vfstest"
)

// cluster is the API over an in-memory controller, without partitions.
type cluster struct {
	*Handlers
	t        testing.TB
	conn     *Conn
	clientID string
	requests sync.Pool // *Request, reused as in the server
}

// neverLost keeps brokers that exist only in the metadata from being fenced.
var neverLost = decide.LivenessOptions{Lease: time.Hour}

func newCluster(t testing.TB, set ...string) *cluster {
	t.Helper()
	cfg, err := config.Load(config.Sources{Set: set})
	if err != nil {
		t.Fatal(err)
	}
	logger := slog.New(slog.DiscardHandler)
	ctrl, err := controller.Open(controller.Options{FS: vfstest.NewMem(1 << 30), Dir: "/metadata", NodeID: 1, Directory: [16]byte{1}, Logger: logger,
		Defaults: decide.Defaults{Partitions: cfg.NumPartitions}, Liveness: neverLost})
	if err != nil {
		t.Fatal(err)
	}
	t.Cleanup(func() {
		if err := ctrl.Close(); err != nil {
			t.Error(err)
		}
	})
	testkit.Run(t, ctrl.Run)
	_, err = ctrl.RegisterBroker(t.Context(), metadata.RegisterBroker{ID: 1, Incarnation: [16]byte{9}, Directory: [16]byte{1}, Rack: "r1",
		Endpoints: []metadata.Endpoint{{Listener: "tcp", Port: 9092}, {Listener: "tls", Host: "tls.example.org", Port: 9093, TLS: true}}})
	if err != nil {
		t.Fatal(err)
	}
	return &cluster{
		t: t,
		Handlers: &Handlers{NodeID: 1, Store: ctrl, Static: cfg, Config: config.NewLive(cfg), Clock: clock.System{}, Logger: logger,
			APIs: Table(), IDs: &txn.ProducerIDs{Allocate: ctrl.AllocateProducerIDs}},
		conn: &Conn{Listener: "127.0.0.1:9092", Local: Address{Host: "10.1.2.3", Port: 19092}},
	}
}

// call sends a request through the server's encoding and decoding.
func call[R kmsg.Response](c *cluster, version int16, req kmsg.Request) R {
	c.t.Helper()
	req.SetVersion(version)
	k := lookup(req.Key())
	if k == nil || version < k.MinVersion || version > k.MaxVersion {
		c.t.Fatalf("%T v%d is not supported", req, version)
	}
	decoded := kmsg.RequestForKey(req.Key())
	decoded.SetVersion(version)
	frame := req.AppendTo(nil)
	read := decoded.ReadFrom
	if p, ok := decoded.(*kmsg.ProduceRequest); ok { // as in the server
		read = p.UnsafeReadFrom
	}
	if err := read(frame); err != nil {
		c.t.Fatalf("%T v%d: decode: %v", req, version, err)
	}
	r, _ := c.requests.Get().(*Request)
	if r == nil {
		r = &Request{}
	}
	r.Key, r.Version, r.ClientID, r.Conn, r.Body = req.Key(), version, cmp.Or(c.clientID, "test"), c.conn, decoded
	defer func() { // the next request uses the same memory
		clear(frame)
		r.Reset()
		c.requests.Put(r)
	}()
	resp := c.Dispatch(c.t.Context(), r)(c.t.Context()).Message
	resp.SetVersion(version)
	back := decoded.ResponseKind()
	back.SetVersion(version)
	if err := back.ReadFrom(resp.AppendTo(nil)); err != nil {
		c.t.Fatalf("%T v%d: decode: %v", resp, version, err)
	}
	return back.(R)
}

// every runs a check for each version of an API.
func every(c *cluster, key int16, check func(version int16)) {
	for v := lookup(key).MinVersion; v <= lookup(key).MaxVersion; v++ {
		check(v)
	}
}

func (c *cluster) create(name string, partitions int32, configs ...string) *metadata.Topic {
	c.t.Helper()
	req := kmsg.NewPtrCreateTopicsRequest()
	req.TimeoutMillis = 10_000
	topic := kmsg.NewCreateTopicsRequestTopic()
	topic.Topic, topic.NumPartitions, topic.ReplicationFactor = name, partitions, 1
	for i := 0; i < len(configs); i += 2 {
		cfg := kmsg.NewCreateTopicsRequestTopicConfig()
		cfg.Name, cfg.Value = configs[i], &configs[i+1]
		topic.Configs = append(topic.Configs, cfg)
	}
	req.Topics = append(req.Topics, topic)
	resp := call[*kmsg.CreateTopicsResponse](c, 7, req)
	if resp.Topics[0].ErrorCode != 0 {
		c.t.Fatalf("create %s: %s: %s", name, codeName(resp.Topics[0].ErrorCode), deref(resp.Topics[0].ErrorMessage))
	}
	return c.Store.Image().Topic(name)
}

func codeName(code int16) string {
	if err := kafka.ByCode(code); err != nil {
		return err.Error()
	}
	return "NONE"
}

func deref(s *string) string {
	if s == nil {
		return "<nil>"
	}
	return *s
}

func (c *cluster) wantCode(what string, got int16, want *kafka.Error) {
	c.t.Helper()
	code := int16(0)
	if want != nil {
		code = want.Code
	}
	if got != code {
		c.t.Errorf("%s: got %s, want %s", what, codeName(got), codeName(code))
	}
}

// Replies end when their client disconnects.
func TestRepliesEndWithTheirContext(t *testing.T) {
	synctest.Test(t, func(t *testing.T) {
		c := newCluster(t)
		ctx, cancel := context.WithCancel(t.Context())
		cancel()
		req := kmsg.NewPtrMetadataRequest()
		topic := kmsg.NewMetadataRequestTopic()
		topic.Topic = kmsg.StringPtr("t")
		req.Topics = append(req.Topics, topic)
		req.AllowAutoTopicCreation = true
		reply := c.Dispatch(ctx, &Request{Key: 3, Version: 12, Conn: c.conn, Body: req})
		if resp := reply(ctx).Message.(*kmsg.MetadataResponse); len(resp.Topics) != 1 {
			t.Errorf("got %+v", resp)
		}
	})
}
