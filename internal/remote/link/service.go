package link

import (
	"cmp"
	"context"
	"errors"
	"log/slog"
	"net"
	"slices"
	"sync"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/login"
	"chronik/internal/base/memory"
	"chronik/internal/base/record"
	"chronik/internal/base/service"
	"chronik/internal/base/vfs"
	"chronik/internal/cluster/metadata"
	"chronik/internal/cluster/peer"
	"chronik/internal/cluster/replica"
	"chronik/internal/coord/group"
	"chronik/internal/coord/schemas"
)

// Options configure a Service.
type Options struct {
	NodeID   kafka.BrokerID
	Store    metadata.Store
	Replicas *replica.Manager
	// CheckTopic returns why a new topic cannot have a configuration.
	CheckTopic func(name string, config map[string]string) error
	Groups     *group.Service
	Schemas    *schemas.Service
	Config     *config.Live
	// Setting returns the value of a broker key on this node.
	Setting func(key string) string
	// Volume returns the size of the disk and its free space, in bytes.
	Volume func() (total, usable int64, err error)
	Peers  peer.Endpoint // nil on a node without peers
	FS     vfs.FS
	Dir    string // of the logins
	Dial   func(ctx context.Context, network, address string) (net.Conn, error)
	Codecs *record.Codecs
	Memory memory.Limit
	// Poll is the time between two polls of a source's topics; 0 means 5 s.
	Poll   time.Duration
	Clock  clock.Clock
	Logger *slog.Logger
}

const (
	defaultPoll = 5 * time.Second
	// retryPause is the pause after a failure.
	retryPause = time.Second
	// requestMax limits a request to the source, the controller or another node.
	requestMax = 30 * time.Second
)

// Service runs the links of the metadata on this node.
type Service struct {
	o      Options
	logins logins
	jobs   jobs
	mu     struct {
		sync.Mutex
		running map[string]*running
	}
}

// running is the state of a link on this node. It is replaced when the link changes.
type running struct {
	link    *metadata.Link
	fetcher *fetcher
	speed   speedometer
	stop    func()
	copier  *copier // only for lead

	mu       sync.Mutex
	failed   map[string]string   // by activity, why it fails
	problems []string            // of the last discovery on this node
	found    map[string]findings // of the last copy of each part on this node
}

// New returns a Service; Run starts it.
func New(o Options) *Service {
	o.Poll = cmp.Or(o.Poll, defaultPoll)
	s := &Service{o: o}
	s.logins.o, s.logins.tokens = &s.o, &login.Tokens{Clock: o.Clock}
	if o.Peers != nil {
		statusRPC.Handle(o.Peers, s.serveStatus)
		loginRPC.Handle(o.Peers, s.logins.serve)
		offsetsRPC.Handle(o.Peers, s.serveOffsets)
		surveyRPC.Handle(o.Peers, s.serveSurvey)
		abortRPC.Handle(o.Peers, s.serveAbort)
	}
	return s
}

// Feeder is the source of linked partitions, for replica.Options.
var Feeder replica.Source = feeder{}

type feeder struct{}

func (feeder) Feeds(img *metadata.Image, topic *metadata.Topic) bool {
	t := img.LinkedTopic(topic.ID)
	return t != nil && t.State.Fed()
}

// Refusal is retriable between the cutover and the partition's next leader epoch.
func (feeder) Refusal(img *metadata.Image, name string) error {
	if topic := img.Topic(name); topic != nil {
		if err := img.LinkRefusal(topic); err != nil {
			return err
		}
	}
	return kafka.ErrNotLeaderOrFollower
}

// Run works until ctx ends. Without links, it only reads the events of the metadata.
func (s *Service) Run(ctx context.Context) {
	img := s.o.Store.Image()
	cursor := s.o.Store.Subscribe("links", img.Offset())
	changed := make(chan struct{}, 1)
	defer service.Start(ctx, func(ctx context.Context) { s.logins.sweep(ctx, changed) })()
	defer s.reconcile(ctx, metadata.Empty())
	defer s.jobs.stop()
	s.reconcile(ctx, img)
	for range cursor.Batches(ctx) {
		if s.reconcile(ctx, s.o.Store.Image()) {
			chans.Signal(changed)
		}
	}
}

// reconcile starts and stops links to match the image, and reports whether anything changed. A
// standby runs no links: it gets their records from the cluster that it follows.
func (s *Service) reconcile(ctx context.Context, img *metadata.Image) (changed bool) {
	s.mu.Lock()
	before := s.mu.running // only this goroutine replaces the map, and nobody changes it
	s.mu.Unlock()
	if len(before) == 0 && img.LinkCount() == 0 {
		return false
	}
	after := map[string]*running{}
	for name, r := range before {
		if l := img.Link(name); img.Follows() == "" && r.link.SameSettings(l) {
			after[name] = r
			chans.Signal(r.fetcher.wake)
		} else {
			r.stop()
			changed = true
		}
	}
	for l := range img.Links() {
		if after[l.Name] == nil && img.Follows() == "" {
			r := &running{link: l, failed: map[string]string{}, found: map[string]findings{}}
			r.fetcher = newFetcher(s, r, img)
			r.stop = service.Start(ctx, func(ctx context.Context) { s.run(ctx, r) })
			after[l.Name], changed = r, true
		}
	}
	s.mu.Lock()
	s.mu.running = after
	s.mu.Unlock()
	return changed
}

// connecting is the name of the activity that connects to the source.
const connecting = "connect"

// releasing lets clients write the empty topics again that a link without a source cannot take.
const releasing = "release empty topics"

// run connects to the source, and again when the login has changed.
func (s *Service) run(ctx context.Context, r *running) {
	defer service.Start(ctx, func(ctx context.Context) { r.speed.run(ctx, r.fetcher) })()
	for ctx.Err() == nil {
		source, err := s.Connect(ctx, r.link) // also while paused, so that the node gets the login
		if s.note(ctx, r, connecting, err); err != nil {
			var held error
			if s.o.Store.Controller() == s.o.NodeID {
				held = s.release(ctx, r.link.Name) // again after the pause
			}
			s.note(ctx, r, releasing, held)
			clock.Sleep(ctx, s.o.Clock, min(retryPause, s.o.Poll))
			continue
		}
		s.note(ctx, r, releasing, nil) // from here on, lead does it
		if r.link.Paused {
			source.Close()
			return
		}
		stop := service.Start(ctx, func(ctx context.Context) { r.fetcher.run(ctx, source) })
		for ctx.Err() == nil && s.logins.current(r.link, source.properties) {
			s.lead(ctx, r, source)
			clock.Sleep(ctx, s.o.Clock, s.o.Poll)
		}
		stop()
		source.Close()
	}
}

// lead does the link's cluster-wide work, which only the controller's node does.
func (s *Service) lead(ctx context.Context, r *running, source *Source) {
	var problems []string
	var left findings
	var err error
	if s.o.Store.Controller() == s.o.NodeID {
		problems, left, err = s.discover(ctx, r.link, source)
		err = errors.Join(err, s.release(ctx, r.link.Name))
	}
	s.note(ctx, r, "discover topics", err)
	s.keepFindings(r, leftTopics, left)
	grown, err := s.watch(ctx, r.link, source)
	s.note(ctx, r, "watch the source of open topics", err)
	problems = append(problems, grown...)
	r.mu.Lock()
	before := r.problems
	r.problems = problems
	r.mu.Unlock()
	if len(problems) > 0 && !slices.Equal(before, problems) && ctx.Err() == nil {
		s.o.Logger.Warn("a link cannot copy everything; see chronik link status", "link", r.link.Name, "problems", len(problems), "first", problems[0])
	}
	if s.o.Store.Controller() != s.o.NodeID {
		s.stopCopying(ctx, r)
	} else if err == nil {
		s.copyParts(ctx, r, source)
	}
}

// note records an activity's error for the status, and logs when it begins and ends.
func (s *Service) note(ctx context.Context, r *running, what string, err error) {
	if ctx.Err() != nil {
		return
	}
	r.mu.Lock()
	_, failed := r.failed[what]
	if delete(r.failed, what); err != nil {
		r.failed[what] = err.Error()
	}
	r.mu.Unlock()
	switch {
	case err != nil && !failed:
		s.o.Logger.Warn("a link fails; trying again", "link", r.link.Name, "what", what, "error", err)
	case err == nil && failed:
		s.o.Logger.Info("a link works again", "link", r.link.Name, "what", what)
	}
}

// Change commits a change of a link, with this node's time.
func (s *Service) Change(ctx context.Context, cmd metadata.ChangeLink, validateOnly bool) error {
	ctx, cancel := context.WithTimeout(ctx, requestMax)
	defer cancel()
	cmd.Time = s.o.Clock.Now()
	return s.o.Store.ChangeLink(ctx, cmd, validateOnly)
}
