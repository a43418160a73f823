package erase

import (
	"context"
	"crypto/rand"
	"fmt"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/clock"
	"chronik/internal/base/compat"
	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/record"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/node/http/api"
	"chronik/internal/views/search"
	"chronik/internal/views/table"
)

const (
	// stepTime limits each request to the controller or a leader. It is longer than an election.
	stepTime = 20 * time.Second
	// catchUpTime limits the wait for a receipt that this node may not have yet.
	catchUpTime = 3 * time.Second
)

// Metadata is the part of the controller that erasures use.
type Metadata interface {
	Image() *metadata.Image
	Barrier(context.Context) error
	ChangeErasures(ctx context.Context, c metadata.ChangeErasures, validateOnly bool) error
}

// Tables is the part of table.Service that erasures use.
type Tables interface {
	ScanRows(ctx context.Context, t *metadata.Topic, visit func(*table.Row) error) (table.Scanned, error)
	ScanTags(ctx context.Context, t *metadata.Topic, visit func(*table.Row) error) error
}

// Options configure a Service.
type Options struct {
	Node     kafka.BrokerID
	Metadata Metadata
	Config   *config.Live
	Search   *search.Service
	Replicas *replica.Manager
	Peers    peer.Endpoint // nil on a node without peers
	Tables   Tables        // nil on a node without a bucket
	Codecs   *record.Codecs
	Clock    clock.Clock
}

// Service plans and starts erasures.
type Service struct{ o Options }

// New returns a service, which at once writes tombstones for other nodes.
func New(o Options) *Service {
	s := &Service{o}
	if o.Peers != nil {
		tombstonesRPC.Handle(o.Peers, func(ctx context.Context, _ peer.Identity, r *tombstones) (*written, error) {
			return s.writeHere(ctx, r)
		})
	}
	return s
}

// User has the permissions of whoever asks for an erasure.
type User interface {
	May(o acl.Operation, resource acl.Resource, name string) bool
	Require(o acl.Operation, resource acl.Resource, name string) error
}

// Request selects the records that have one of its keys or fields, and those at its positions.
type Request struct {
	User      User
	Principal string
	Keys      []*search.Key
	Fields    []string // see search.FieldQueries
	Decoders  search.Decoders
	Records   []api.RecordPlace
	Topics    []string      // where to look for Keys and Fields; nil for everywhere
	Time      time.Duration // the limit of the search
}

func (r *Request) searches() bool { return len(r.Keys)+len(r.Fields) > 0 }

var errTooMany = kafka.ErrPolicyViolation.With("too many records match: one erasure takes at most %d; "+
	"check the selectors, or erase one topic or selector at a time", metadata.ErasedRecordsMax)

// Plan finds what a request would erase, and makes all checks of Start. Besides *[kafka.Error], it
// returns the refusals of the user, and the errors of search.Service.Select.
func (s *Service) Plan(ctx context.Context, r *Request) (*Plan, error) {
	step, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	if err := s.o.Metadata.Barrier(step); err != nil { // otherwise a new topic could be left out
		return nil, kafka.ErrBrokerNotAvailable.With("nothing was erased: the controller does not respond: %v", err)
	}
	img := s.o.Metadata.Image()
	if err := img.Require(compat.Erasures); err != nil { // also, older leaders would report no matches
		return nil, err
	}
	if img.Follows() != "" {
		return nil, kafka.ErrPolicyViolation.With("this cluster is a standby, or is being restored; " +
			"erase the records on the primary, or after the restore")
	}
	f := &finder{s: s, Request: r, img: img, deadline: s.o.Clock.Now().Add(r.Time), topics: map[string]*topic{}}
	f.matching = map[int]bool{}
	if err := f.find(ctx); err != nil {
		return nil, err
	}
	plan, err := f.plan()
	if err != nil || !plan.Starts {
		return plan, err
	}
	if _, err := s.writeAll(ctx, plan.tombstones, true); err != nil {
		return nil, err
	}
	return plan, s.commit(ctx, plan.command, true)
}

// Start carries out a plan with Plan.Starts, and returns the receipt.
func (s *Service) Start(ctx context.Context, plan *Plan) (*metadata.Erasure, error) {
	w, err := s.writeAll(ctx, plan.tombstones, false)
	if err != nil {
		return nil, err
	}
	c := plan.command
	if n := w.Written + plan.kept; n > 0 {
		c.Notes = append(c.Notes, fmt.Sprintf("compacted topics keep the key in %s, "+
			"so that consumers see the deletion, until compaction removes it after delete.retention.ms",
			human.Count(n, "tombstone")))
	}
	if w.Superseded > 0 {
		c.Notes = append(c.Notes, fmt.Sprintf("%s got a new record after the search, and therefore no tombstone; "+
			"that record was not searched", human.Count(w.Superseded, "key")))
	}
	if err := s.commit(ctx, c, false); err != nil {
		return nil, err
	}
	if e := s.o.Metadata.Image().ErasureOf(c.Request); e != nil {
		return e, nil
	}
	return nil, kafka.ErrRequestTimedOut.With("the erasure has started, but this node has no receipt yet; " +
		"see `chronik erasures`")
}

// Receipt returns a receipt, or nil. It also finds one that another node has just returned, unless
// the controller does not respond.
func (s *Service) Receipt(ctx context.Context, id metadata.ErasureID) *metadata.Erasure {
	if s.o.Metadata.Image().Erasure(id) == nil {
		ctx, cancel := context.WithTimeout(ctx, catchUpTime)
		defer cancel()
		_ = s.o.Metadata.Barrier(ctx) // without it, this node's image must do
	}
	return s.o.Metadata.Image().Erasure(id)
}

func (s *Service) commit(ctx context.Context, c metadata.Erase, validateOnly bool) error {
	ctx, cancel := context.WithTimeout(ctx, stepTime)
	defer cancel()
	return s.o.Metadata.ChangeErasures(ctx, metadata.ChangeErasures{Erase: &c}, validateOnly)
}

func newRequestID() (id [16]byte) {
	_, _ = rand.Read(id[:]) // it never fails
	return id
}
