package bench

import (
	"cmp"
	"crypto/tls"
	"encoding/binary"
	"fmt"
	"io"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kgo"

	"chronik/internal/base/record"
)

// Drivers.
const (
	DriverClient = "client"
	DriverRaw    = "raw"
	DriverJava   = "java" // Apache Kafka's ProducerPerformance, with batches of 16 KiB; see package lab
)

const DefaultRecordBytes = 1024

// Options configure a workload. Check replaces zero values by defaults.
type Options struct {
	Bootstrap   []string          // host:port
	Topic       string            // created if missing; "" for a temporary topic
	Partitions  int32             // used if the topic is created
	Replicas    int16             // used if the topic is created; -1 for the broker's default
	TopicConfig map[string]string // used if the topic is created
	KeepTopic   bool
	Exists      func() // called if Topic is not new; may be nil

	Security []kgo.Opt // TLS and authentication of DriverClient

	Driver      string // client or raw
	RecordBytes int    // size of a record's value
	BatchSize   int    // records per batch (raw), or the maximum batch size in bytes divided by the record size (client)
	Linger      time.Duration
	Acks        int16
	Connections int // sockets (raw) or clients
	InFlight    int // requests in flight per connection
	Codec       record.Codec
	Rate        int // records per second of all connections; 0 for no limit

	SchemaID uint32 // for Produce: the schema ID that begins each value; 0 for none

	Groups int // number of groups for Commit; by default one per connection

	FetchBytes int32 // maximum bytes per partition in a fetch
	Records    int64 // minimum number to consume; 0 to consume for Duration

	Warmup   time.Duration
	Duration time.Duration
	Verify   bool // read back all acknowledged records

	keys   bool  // add keys to records, for compacted topics
	Orders bool  // for Produce with DriverRaw: the values are sample orders, all different
	Drops  bool  // delete the topic afterwards, even if Topic is set
	Enough int64 // Produce with DriverRaw: stop after this number of records; 0 for never

	PIDs []int       // process IDs of the brokers, for Report.BrokerCPU
	TLS  *tls.Config // used by both drivers instead of Security; nil without TLS

	Progress io.Writer // receives a progress line; may be nil
}

// Check sets defaults and validates the options.
func (o *Options) Check() error {
	if len(o.Bootstrap) == 0 {
		o.Bootstrap = []string{"127.0.0.1:9092"}
	}
	o.Partitions = cmp.Or(o.Partitions, 1)
	o.Replicas = cmp.Or(o.Replicas, -1)
	o.RecordBytes = cmp.Or(o.RecordBytes, DefaultRecordBytes)
	o.BatchSize = cmp.Or(o.BatchSize, 1)
	o.Connections = cmp.Or(o.Connections, 1)
	o.InFlight = cmp.Or(o.InFlight, 1)
	o.FetchBytes = cmp.Or(o.FetchBytes, 1<<20)
	o.Duration = cmp.Or(o.Duration, 5*time.Second)
	o.Driver = cmp.Or(o.Driver, DriverClient)
	switch {
	case o.Driver != DriverClient && o.Driver != DriverRaw:
		return fmt.Errorf("driver %q: want client or raw", o.Driver)
	case o.Acks < -1 || o.Acks > 1:
		return fmt.Errorf("acks %d: want 0, 1 or -1 (all)", o.Acks)
	case o.RecordBytes < 0 || o.BatchSize < 1 || o.Connections < 1 || o.InFlight < 1 || o.Partitions < 1:
		return fmt.Errorf("record size, batch size, connections, requests in flight and partitions must be positive")
	case o.SchemaID != 0 && o.RecordBytes < 5:
		return fmt.Errorf("record size %d: a schema ID takes 5 bytes", o.RecordBytes)
	case o.Driver == DriverRaw && o.Acks == 0:
		return fmt.Errorf("the raw driver needs responses, which acks=0 disables; use --driver client")
	}
	return nil
}

// addSchemaID overwrites the first bytes of a value as the serializers for a schema registry do.
func (o *Options) addSchemaID(value []byte) {
	if o.SchemaID != 0 {
		value[0] = 0
		binary.BigEndian.PutUint32(value[1:], o.SchemaID)
	}
}

// Connect returns a franz-go client of the brokers.
func (o *Options) Connect(opts ...kgo.Opt) (*kgo.Client, error) {
	if o.TLS != nil {
		opts = append(opts, kgo.DialTLSConfig(o.TLS))
	}
	return kgo.NewClient(slices.Concat([]kgo.Opt{kgo.SeedBrokers(o.Bootstrap...)}, o.Security, opts)...)
}
