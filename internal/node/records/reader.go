package records

import (
	"context"
	"errors"
	"fmt"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/record/decoder"
	"chronik/internal/base/wire"
	"chronik/internal/coord/schemas/serde"
	"chronik/internal/node/http/api"
)

// Options configure a Service.
type Options struct {
	Codecs *record.Codecs
	Clock  clock.Clock
	Memory memory.Limit
	// Registry has the schemas of records. It is used only while HasRegistry returns true.
	Registry    Registry
	HasRegistry func() bool
}

// Service holds the state that a node's readers share.
type Service struct {
	o       Options
	schemas *serde.Codec // caches schemas by GUID, since a GUID's meaning never changes
	turns   *wire.Budget // one reader at a time copies large records; see large.go
}

// New returns a service. It runs nothing in the background.
func New(o Options) *Service {
	return &Service{o: o, schemas: serde.NewCodec(o.Registry, o.Clock, time.Minute), turns: wire.NewBudget(1)}
}

// Topic is one client's access to a topic.
type Topic struct {
	Name string
	ID   kafka.TopicID
	// Partitions returns the current number of partitions; 0 once the topic is deleted.
	Partitions func() int32
	// Leader returns the current leader of a partition, or NoLeader.
	Leader func(partition int32) kafka.BrokerID
	// LeaderEpoch returns the current leader epoch of a partition, or NoLeaderEpoch.
	LeaderEpoch func(partition int32) kafka.LeaderEpoch
	// Call runs a request on a node as the client.
	Call func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error)
	// SeesSchema reports whether the client may read the schema that an ID names in a subject; nil
	// if the client may read all schemas.
	SeesSchema func(ctx context.Context, subject string, id serde.ID) (bool, error)
}

// Reader reads a topic for one request.
type Reader struct {
	// Uncommitted includes the records of open and aborted transactions.
	Uncommitted bool
	// Cut is the number of bytes after which keys, values and headers are truncated; 0 for no
	// limit.
	Cut int
	// Decoders are the client's. Without them, only schemas are applied.
	Decoders decoder.Choice
	// InPlace says that the caller copies no records, so that they may have any size.
	InPlace bool
	// ToEnd makes Each look for the records of a time range up to the end of each partition.
	ToEnd bool
	// Gone is closed when the client no longer waits for a response; it may be nil. Unlike the time
	// limit of a page, it ends the wait for the memory to decode a record.
	Gone <-chan struct{}

	stopped    []*part // the partitions that Each has left before their end, at part.from
	damaged    []*part // those that it has left at damaged records, at part.from
	foundState string  // the transaction state of the record that One has found
	*Service
	topic    Topic
	patience patience
	registry registryState
	turn     turn

	firstEpochs map[int32]kafka.LeaderEpoch // at the first read of the spans that start AtEnd
}

// Reader returns a reader that reads only committed records, and does not cut them.
func (s *Service) Reader(t Topic) *Reader {
	return &Reader{Service: s, topic: t, patience: brief, turn: turn{asking: wire.NewBudget(1)}}
}

// patience sets how long failed calls are retried.
type patience struct {
	leader time.Duration
	slow   time.Duration // how long to wait for the bucket, or for the client's quota
}

var (
	// brief has the retry limits for a client that waits for a response. It is long enough for the
	// election after a node has failed.
	brief = patience{leader: time.Second, slow: 20 * time.Second}
	// lasting has the retry limits for an export, which would lose its progress on an error.
	lasting = patience{leader: 30 * time.Second, slow: time.Minute}
)

const (
	callMax            = 5 * time.Second // time limit of a call, in case a node stops responding
	retryMin, retryMax = 10 * time.Millisecond, 250 * time.Millisecond
)

var (
	errNoLeader = kafka.ErrLeaderNotAvailable.With("the partition has no leader")
	errBucket   = errors.New("the records have not arrived from the bucket yet")
)

// fatal reports whether an error concerns the whole topic and is permanent.
func fatal(err error) bool {
	return errors.Is(err, kafka.ErrTopicAuthorizationFailed) || errors.Is(err, ErrDeleted)
}

// ErrDeleted says that the topic was deleted while it was read. It differs from Kafka's errors for
// unknown topics, which a node with old metadata also returns.
var ErrDeleted = errors.New("the topic was deleted")

// retry calls try until it succeeds, fails for good, or the reader's patience or ctx ends.
func (r *Reader) retry(ctx context.Context, try func() error) error {
	began := r.o.Clock.Now()
	var cause error
	for n := 0; ; n++ {
		err := try()
		if r.topic.Partitions() == 0 { // check this even without an error: a new topic may have the same name
			return ErrDeleted
		}
		wait := r.patience.leader
		switch {
		case err == nil, fatal(err), errors.Is(err, kafka.ErrCorruptMessage), errors.Is(err, kafka.ErrMessageTooLarge):
			return err
		case errors.Is(err, errBucket), errors.Is(err, kafka.ErrThrottlingQuotaExceeded):
			wait = r.patience.slow
		case cause != nil && ctx.Err() != nil: // the deadline has cut this call short, which is not the node's fault
			return cause
		}
		cause = err
		if r.o.Clock.Now().Sub(began) >= wait || !clock.Sleep(ctx, r.o.Clock, pace.Backoff(retryMin, retryMax, n)) {
			return err
		}
	}
}

func (r *Reader) call(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error) {
	if node == kafka.NoLeader {
		return nil, errNoLeader
	}
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	return r.topic.Call(ctx, node, req)
}

func (r *Reader) isolation() int8 {
	if r.Uncommitted {
		return 0
	}
	return 1
}

// Describe returns the JSON form of a record, within the function visit of [Reader.Each] or
// [Reader.One]. If ok is false, visit must return at once, with false; it gets the record again
// when there is memory for it.
func (r *Reader) Describe(ctx context.Context, partition int32, v *record.View) (_ api.Record, ok bool) {
	out, _, ok := r.describe(ctx, partition, v)
	out.TransactionState = r.foundState
	return out, ok
}

// AbsentError says why a partition has no record at an offset.
type AbsentError struct{ reason string }

func (e *AbsentError) Error() string { return e.reason }

// One calls visit with the record at an offset. If there is none, the error is an *AbsentError.
func (r *Reader) One(ctx context.Context, partition int32, offset kafka.Offset, visit func(*record.View)) error {
	g := &Range{Since: NoTime, Until: NoTime, Spans: []Span{{partition, offset, offset + 1}}}
	parts, err := r.resolve(ctx, g, true)
	if err != nil {
		return err
	}
	p, found := parts[0], false
	if p.err == nil {
		s := &scanner{Reader: r}
		p.err = r.copying(ctx, func(mayCopy visitor) error {
			found = false
			return s.forward(ctx, p, func(v *record.View) bool {
				if found = mayCopy(v); found {
					r.foundState = s.state
					visit(v)
				}
				return false // so that the next scan, if there is one, begins at the record
			})
		})
	}
	why := "it was compacted, is a transaction marker, or belongs to an aborted transaction"
	switch {
	case p.err != nil:
		return fmt.Errorf("partition %d: %w", partition, p.err)
	case found:
		return nil
	case offset < p.start:
		why = fmt.Sprintf("it was deleted; the partition starts at offset %d", p.start)
	case offset >= p.end && r.Uncommitted:
		why = fmt.Sprintf("the partition ends before offset %d", p.end)
	case offset >= p.end:
		why = fmt.Sprintf("the committed records end before offset %d", p.end)
	case r.Uncommitted:
		why = "it was compacted, or is a transaction marker"
	}
	return &AbsentError{fmt.Sprintf("%s-%d has no record at offset %d: %s", r.topic.Name, partition, offset, why)}
}
