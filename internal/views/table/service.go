package table

import (
	"context"
	"encoding/hex"
	"errors"
	"fmt"
	"log/slog"
	"slices"
	"strings"
	"sync"
	"sync/atomic"

	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/memory"
	"chronik/internal/base/pace"
	"chronik/internal/base/record"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/remote/bucket"
	"chronik/internal/remote/format"
	"chronik/internal/views/table/iceberg"
	"chronik/internal/views/table/registry"
	"chronik/internal/views/table/schema"
)

// Log reads the partitions that this node leads.
type Log interface {
	// Bounds returns the log start, the last stable offset and the leader epoch.
	Bounds(kafka.TopicPartition) (start, end kafka.Offset, epoch kafka.LeaderEpoch, err error)
	// EndOfEpoch returns the end offset of the records of a leader epoch and all earlier epochs.
	EndOfEpoch(context.Context, kafka.TopicPartition, kafka.LeaderEpoch) (kafka.Offset, error)
	// DeletesRemovedBelow returns the offset after the last tombstone that compaction has removed.
	DeletesRemovedBelow(kafka.TopicPartition) (kafka.Offset, error)
	// Read calls each for about maxBytes of committed records from an offset on, and returns where
	// to continue. A record's slices stay valid until Read returns. It leaves out erased records.
	Read(ctx context.Context, p kafka.TopicPartition, from kafka.Offset, maxBytes int, each func(*record.Record) error) (next kafka.Offset, err error)
}

// Backups is the part of backup.Service that Erase uses.
type Backups interface {
	SaveUpTo(context.Context, metadata.Offset) error
	Deletable() metadata.Offset
}

// Options configure a Service.
type Options struct {
	Memory   memory.Limit   // a memory limit lowers the size of data files and of records
	Codecs   *record.Codecs // the node's; may be nil
	NodeID   kafka.BrokerID
	Metadata interface {
		Image() *metadata.Image
		Subscribe(after metadata.Offset) *metadata.Cursor
	}
	// Barrier is metadata.Store.Barrier.
	Barrier func(context.Context) error
	// ChangeErasures is that of metadata.Store. It is called only while an erasure is pending.
	ChangeErasures func(ctx context.Context, cmd metadata.ChangeErasures, validateOnly bool) error

	Config *config.Live
	Bucket bucket.Bucket
	Log    Log
	// Peers is nil on a node without peers.
	Peers peer.Endpoint
	// Schemas is the registry for topics with chronik.table.value=registry; nil for none.
	Schemas registry.Schemas
	// Fenced returns an error if another cluster has taken over this cluster's directory in the
	// bucket.
	Fenced  func() error
	Backups Backups
	FS      vfs.FS // has the data directory
	Clock   clock.Clock
	Logger  *slog.Logger
	// CPU is the budget that the node's background jobs share. If it is nil, the service creates
	// its own.
	CPU *pace.CPU
}

// Service writes data files for the partitions that this node leads, and commits the tables that it
// coordinates.
type Service struct {
	o        Options
	decoders *registry.Decoders // nil without a registry
	building *slots             // one is held while a file is built
	waiting  atomic.Int64       // data files that wait for a slot

	// One of these is held while a round of a second table has its keys in memory.
	fewKeys, manyKeys clock.Slot

	running  sync.WaitGroup // the goroutines of the coordinators, derivers and erasures
	erasures chan *erasure
	stopped  chan struct{} // closed when nobody receives from erasures any more

	mu struct {
		contain.Mutex
		coordinators map[kafka.TopicID]*coordinator
		derivers     map[kafka.TopicID]*deriver
		orphaned     map[kafka.TopicID]string          // the results of whyOrphaned
		ends         map[kafka.TopicPartition]tableEnd // see End
	}
}

// New returns a service that coordinates no tables before Run.
func New(o Options) *Service {
	if o.CPU == nil {
		o.CPU = pace.NewCPU(o.Clock)
	}
	s := &Service{o: o, building: newSlots(o.Memory), erasures: make(chan *erasure), stopped: make(chan struct{})}
	if o.Schemas != nil {
		s.decoders = registry.NewDecoders(o.Schemas, o.Clock, o.Logger)
	}
	s.mu.coordinators = map[kafka.TopicID]*coordinator{}
	s.mu.derivers = map[kafka.TopicID]*deriver{}
	s.mu.ends = map[kafka.TopicPartition]tableEnd{}
	if o.Peers != nil {
		tableRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, q *request) (*answer, error) {
			return s.answer(ctx, q)
		})
	}
	return s
}

// Run coordinates tables until ctx ends.
func (s *Service) Run(ctx context.Context) {
	defer s.running.Wait()
	s.running.Go(func() { s.runErasures(ctx) })
	s.running.Go(func() { contain.Restarting(s.o.Clock, s.watchOrphans)(ctx) })
	cursor := s.o.Metadata.Subscribe(s.o.Metadata.Image().Offset())
	s.assign(ctx, s.o.Metadata.Image())
	for batch := range cursor.Batches(ctx) {
		if slices.ContainsFunc(batch.Events, concernsTables) {
			s.assign(ctx, s.o.Metadata.Image())
		}
	}
}

// concernsTables reports whether the event can change which tables a node coordinates.
func concernsTables(event metadata.Event) bool {
	switch e := event.(type) {
	case metadata.TopicCreated, metadata.TopicDeleted, metadata.SnapshotInstalled, metadata.ErasuresChanged:
		return true
	case metadata.ConfigChanged: // may also change whether this cluster follows another one
		return e.Resource.Type == metadata.TopicResource || e.Resource == metadata.Resource{Type: metadata.BrokerResource}
	case metadata.PartitionLeaderChanged:
		return e.Partition.Index == 0
	}
	return false
}

// assign starts the coordinators of the tables that this node has to coordinate, and ends the
// others.
func (s *Service) assign(ctx context.Context, img *metadata.Image) {
	s.mu.Lock()
	defer s.mu.Unlock()
	s.assignDeriversLocked(ctx, img)
	s.forgetEndsLocked(img)
	for id, c := range s.mu.coordinators {
		if !s.coordinates(img, img.TopicByID(id)) {
			c.stop()
			delete(s.mu.coordinators, id)
		}
	}
	for t := range img.Topics() {
		if s.mu.coordinators[t.ID] == nil && s.coordinates(img, t) {
			c := newCoordinator(ctx, s, t, Directory(img, t))
			s.mu.coordinators[t.ID] = c
			s.running.Go(c.run)
		}
	}
}

// Enabled reports whether the topic has a table.
func Enabled(t *metadata.Topic) bool {
	return t != nil && t.Config[config.TableKey] == config.TableIceberg
}

func (s *Service) coordinates(img *metadata.Image, t *metadata.Topic) bool {
	return s.leads(img, t) && runsFirst(img, t)
}

// runsFirst reports whether a topic's first table needs a coordinator. The topic may be nil.
func runsFirst(img *metadata.Image, t *metadata.Topic) bool {
	return Enabled(t) || len(pendingIn(img, t)) > 0
}

// leads reports whether this node would write the topic's tables.
func (s *Service) leads(img *metadata.Image, t *metadata.Topic) bool {
	if t == nil || img.Follows() != "" { // the followed cluster writes its tables
		return false
	}
	if t.Loading() { // the records that have yet to arrive would count as lost
		return false
	}
	p := t.Partitions.At(0)
	return p != nil && p.Leader == s.o.NodeID
}

// Directory returns the prefix of the keys of a topic's table. An undo does not change it.
func Directory(img *metadata.Image, t *metadata.Topic) string {
	return directoryPrefix(img, t.Name) + t.FirstID().Hex()
}

func directoryPrefix(img *metadata.Image, topic string) string {
	const nameMax = 200 // an element of a key has at most 255 bytes
	name := strings.TrimLeft(topic, ".")
	return tablesPrefix(img) + name[:min(len(name), nameMax)] + "-"
}

func tablesPrefix(img *metadata.Image) string { return img.BucketDirectory() + "/tables/" }

// Stored returns the Directory of a topic's table; "" if the topic never had one. The table may be
// turned off. If the bucket cannot be listed, it returns the directory, and certain is false.
func (s *Service) Stored(ctx context.Context, t *metadata.Topic) (directory string, certain bool) {
	directory = Directory(s.o.Metadata.Image(), t)
	if Enabled(t) {
		return directory, true
	}
	for _, err := range s.o.Bucket.List(ctx, directory+"/", "") {
		return directory, err == nil
	}
	return "", true
}

// Load returns the last version of a topic's table.
func (s *Service) Load(ctx context.Context, t *metadata.Topic) (*iceberg.Table, error) {
	return iceberg.LoadHinted(ctx, s.o.Bucket, Directory(s.o.Metadata.Image(), t))
}

// ClientConfig returns the settings that query engines need to read the bucket, apart from
// credentials, with the names of Iceberg's properties.
func (s *Service) ClientConfig() map[string]string {
	c, properties := s.o.Config.Load(), map[string]string{}
	if container, ok := config.AzureContainerOf(c.Bucket); ok {
		properties["adls.account-name"] = container.Account
		if host, ok := strings.CutPrefix(container.Endpoint(c.Store.Endpoint), "https://"); ok { // the property implies TLS
			properties["adls.account-host"] = host
		}
	}
	if !strings.HasPrefix(c.Bucket, "s3:") {
		return properties
	}
	if region := c.Store.Region; region != "" {
		properties["s3.region"], properties["client.region"] = region, region
	}
	if endpoint := c.Store.Endpoint; endpoint != "" {
		properties["s3.endpoint"], properties["s3.path-style-access"] = endpoint, "true"
	}
	return properties
}

func (s *Service) answer(ctx context.Context, q *request) (*answer, error) {
	if q.Ends {
		return s.epochEnds(ctx, q)
	}
	if q.Recall {
		return contain.Get(func() (*answer, error) { return s.recall(ctx, q) })
	}
	if !q.Status {
		return contain.Get(func() (*answer, error) { return s.build(ctx, q) })
	}
	id, err := parseTopic(q.Topic)
	if err != nil {
		return nil, err
	}
	s.mu.Lock()
	defer s.mu.Unlock()
	c := s.mu.coordinators[id]
	if c == nil {
		return nil, kafka.ErrNotCoordinator.With("broker %d does not coordinate the table of topic %s", s.o.NodeID, q.Topic)
	}
	status := s.statusLocked(c)
	return &answer{Status: &status}, nil
}

// ask sends a request to a node, which may be this one.
func (s *Service) ask(ctx context.Context, to kafka.BrokerID, q *request) (*answer, error) {
	if to == s.o.NodeID {
		return s.answer(ctx, q)
	}
	if s.o.Peers == nil || to == kafka.NoLeader {
		return nil, errors.New("the partition has no leader")
	}
	a, err := tableRPC.Call(ctx, s.o.Peers, to, q)
	if err != nil {
		return nil, fmt.Errorf("broker %d: %w", to, err)
	}
	return a, nil
}

// Status returns the status of a topic's table, from the node that coordinates it.
func (s *Service) Status(ctx context.Context, t *metadata.Topic) (Status, error) {
	if follows := s.o.Metadata.Image().Follows(); follows != "" {
		return Status{Topic: t.Name, LagRecords: -1, Error: "this cluster is a standby; cluster " + follows + " writes the table"}, nil
	}
	a, err := s.ask(ctx, t.Partitions.At(0).Leader, &request{Topic: t.ID.Hex(), Status: true})
	if err != nil {
		return Status{}, err
	}
	return *a.Status, nil
}

// Statuses returns the status of the tables that this node coordinates.
func (s *Service) Statuses() []Status {
	s.mu.Lock()
	defer s.mu.Unlock()
	var all []Status
	for id, c := range s.mu.coordinators {
		if Enabled(s.o.Metadata.Image().TopicByID(id)) { // otherwise it runs only for an erasure
			all = append(all, s.statusLocked(c))
		}
	}
	return all
}

func parseTopic(text string) (id kafka.TopicID, err error) {
	b, err := hex.DecodeString(text)
	if err != nil || len(b) != len(id) {
		return id, fmt.Errorf("%q is not a topic ID", text)
	}
	return kafka.TopicID(b), nil
}

// request is the body of the peer method Table. A coordinator sends it to the leaders of
// partitions, and any node sends it to a coordinator for the status. It is JSON, because it
// contains an Iceberg schema; fields can be added.
type request struct {
	Topic string `json:"topic"` // the topic ID, in hexadecimal
	// Status asks the coordinator for the table's status.
	Status    bool           `json:"status,omitempty"`
	Directory string         `json:"directory,omitempty"` // where the file belongs
	Schema    *schema.Schema `json:"schema,omitempty"`
	Objects   bool           `json:"objects,omitempty"` // JSON objects become columns
	Values    *values        `json:"values,omitempty"`  // absent below cluster level 5
	// Final requests a file even if the schema lacks columns for some values, which are then stored
	// whole.
	Final      bool   `json:"final,omitempty"`
	Partitions []span `json:"partitions,omitempty"`
	// Exact says that the cluster has compat.ExactColumns.
	Exact bool `json:"exact,omitempty"`
	// Rewrites says that it has compat.ColumnRewrites.
	Rewrites bool `json:"rewrites,omitempty"`
	// Recall asks for the schemas of the records before the partitions' offsets instead of a file.
	// It needs compat.ExactColumns.
	Recall bool `json:"recall,omitempty"`
	// Ends asks for the end of each span's epoch instead of a file. It needs compat.Erasures.
	Ends bool `json:"ends,omitempty"`
	// Check asks for the spans without a file. It needs compat.LowDisks.
	Check bool `json:"check,omitempty"`
	// Erasures is an offset of the metadata whose erased records the file must lack.
	Erasures metadata.Offset `json:"erasures,omitempty"`
}

// span is the part of a partition that a request or an answer concerns.
type span struct {
	Partition int32 `json:"partition"`
	// From is the table's next offset, or NoOffset for the start of the log. In an answer, it is
	// the offset after the file's records.
	From kafka.Offset `json:"from"`
	// Skipped is the number of offsets that retention deleted before they reached the table.
	Skipped int64        `json:"skipped,omitempty"`
	End     kafka.Offset `json:"end,omitempty"` // the partition's last stable offset
	// Epoch is the partition's leader epoch when the records below From were read; nil if unknown.
	Epoch *kafka.LeaderEpoch `json:"epoch,omitempty"`
	// Lost means that the topic has lost the table's records from the offset From on. The file then
	// has no records of this partition.
	Lost bool `json:"lost,omitempty"`
	// DeletesRemovedBelow is that of the log, after the file's records were read.
	DeletesRemovedBelow kafka.Offset `json:"deletes_removed_below,omitempty"`

	Error string `json:"error,omitempty"`
}

type answer struct {
	File       *iceberg.DataFile `json:"file,omitempty"` // nil if there are no records
	Whole      int64             `json:"whole,omitempty"`
	Unmatched  int64             `json:"unmatched,omitempty"`
	Misses     *schema.Shape     `json:"misses,omitempty"` // the columns that are missing; if set, there is no file
	Partitions []span            `json:"partitions,omitempty"`
	Status     *Status           `json:"status,omitempty"`
	// AtOnce is the number of files that the leader can build at once; 0 stands for 1.
	AtOnce int `json:"at_once,omitempty"`
}

var tableRPC = peer.RPC[*request, *answer]{
	Method: peer.Table, Request: peer.JSON[request](), Response: peer.JSON[answer](),
}

// Replicas is the Log of a node.
type Replicas struct {
	*replica.Manager
	Image  func() *metadata.Image
	Codecs *record.Codecs
}

// Bounds implements Log.
func (r Replicas) Bounds(id kafka.TopicPartition) (start, end kafka.Offset, epoch kafka.LeaderEpoch, err error) {
	p, err := r.Partition(id)
	if err != nil {
		return 0, 0, kafka.NoLeaderEpoch, err
	}
	s, err := p.Snapshot(kafka.NoLeaderEpoch)
	return s.LogStart, s.LastStable, s.LeaderEpoch, err
}

// DeletesRemovedBelow implements Log.
func (r Replicas) DeletesRemovedBelow(id kafka.TopicPartition) (kafka.Offset, error) {
	p, err := r.Partition(id)
	if err != nil {
		return 0, err
	}
	l, err := p.Log()
	if err != nil {
		return 0, err
	}
	return l.DeletesRemovedBelow(), nil
}

// EndOfEpoch implements Log.
func (r Replicas) EndOfEpoch(ctx context.Context, id kafka.TopicPartition, epoch kafka.LeaderEpoch) (kafka.Offset, error) {
	p, err := r.Partition(id)
	if err != nil {
		return kafka.NoOffset, err
	}
	end, err := p.EndOffsetForEpoch(ctx, epoch, kafka.NoLeaderEpoch)
	if err != nil || end.Offset != kafka.NoOffset {
		return end.Offset, err
	}
	s, err := p.Snapshot(kafka.NoLeaderEpoch) // all records are from older epochs
	return s.LogEnd, err
}

// Read implements Log.
func (r Replicas) Read(ctx context.Context, id kafka.TopicPartition, from kafka.Offset, maxBytes int, each func(*record.Record) error) (kafka.Offset, error) {
	p, err := r.Partition(id)
	if err != nil {
		return from, err
	}
	c, err := p.ReadCommitted(ctx, from, maxBytes)
	if err != nil {
		return from, err
	}
	if l := r.Image().Erased(id); !l.Empty() { // the log may still have them
		eraser := format.Eraser{List: l, Filter: record.Filter{Codecs: r.Codecs}}
		if c.Batches, err = eraser.Append(nil, c.Batches); err != nil {
			return from, err
		}
	}
	for rec, err := range c.Records(ctx) {
		if err == nil {
			err = each(&rec)
		}
		if err != nil {
			return from, err
		}
	}
	return c.Next, nil
}
