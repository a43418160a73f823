package cutover

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"sync"
	"sync/atomic"
	"time"

	"chronik/internal/base/chans"
	"chronik/internal/base/clock"
	"chronik/internal/base/contain"
	"chronik/internal/base/lists"
	"chronik/internal/base/service"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/compare"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/settings"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// callMax limits one call of Verify, Cutover or Back.
const callMax = 15 * time.Second

// Runner takes the steps of verifications, cutovers and moves back to the source (returns) on this
// node.
type Runner struct {
	*target.Cluster
	jobs jobs
}

// NewRunner returns a Runner that answers the other nodes.
func NewRunner(c *target.Cluster) *Runner {
	s := &Runner{Cluster: c, jobs: jobs{byKey: map[string]*job{}}}
	if c.Peers != nil {
		abortRPC.Handle(c.Peers, s.serveAbort)
	}
	return s
}

// Request asks for a verification, a cutover or a move back to the source. The caller repeats it,
// at any node, until the step is StepDone.
type Request struct {
	Link   string
	Topics []string // for Verify, an empty list means all topics
	User   string   // the principal whose permissions Call has
	Call   compare.Call
	// MayRead returns why User cannot read a topic here. It is valid only during the call.
	MayRead func(topic string) error
	DryRun  bool
	Run     string // Progress.Run of the previous call, by which a cancellation is detected
	Cancel  bool   // for Cutover and Back: undo the step and return to the previous state
	// Force lets Cutover proceed without the source, and abort open transactions. It lets Back
	// proceed despite the harm that checkReturn finds.
	Force bool

	// Only for Cutover:
	Fence    Fence
	NoVerify bool
}

// Step is a part of a verification, a cutover or a move back to the source.
type Step string

// The steps.
const (
	StepCheck  Step = "check"
	StepVerify Step = "verify"
	StepFence  Step = "fence"
	StepDrain  Step = "drain"
	StepGroups Step = "groups"
	StepOpen   Step = "open"
	StepCopy   Step = "copy"
	StepDone   Step = "done"
)

// Progress is the result of one call. Its texts are meant for display.
type Progress struct {
	Step     Step
	Waits    string   // why the step is not complete
	Did      []string // the changes that this call made; in a dry run, those that it would make
	Warnings []string
	Bytes    int64 // the bytes that the step has read so far
	Run      string

	Compared []compare.Result // the results of a finished verification
	Cutovers []Cutover
}

// steps is one call of Verify, Cutover or Back.
type steps struct {
	s *Runner
	Request
	Progress
	link   *metadata.Link
	source *source.Client // the client of the source; nil until connect is called
}

// errAgain means that the next step can begin at once.
var errAgain = errors.New("the state of the topics has changed")

// advance calls next until it succeeds, fails permanently or has taken HoldMax. next derives the
// step from the metadata each time, so another node can continue if this one fails.
func (s *Runner) advance(ctx context.Context, r Request, next func(*steps, context.Context) error) (_ *Progress, err error) {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	r.Topics = lists.Set(r.Topics)
	c := &steps{s: s, Request: r, Progress: Progress{Step: StepCheck}}
	if c.link, err = s.Find(ctx, r.Link); err != nil {
		return &c.Progress, err
	}
	if _, err := c.topics(s.Store.Image()); err != nil {
		return &c.Progress, err
	}
	defer func() {
		if c.source != nil {
			c.source.Close()
		}
	}()
	for began := s.Clock.Now(); ; {
		switch err := next(c, ctx); {
		case err == nil:
			c.Step, c.Waits = StepDone, ""
			return &c.Progress, nil
		case finding.Lasting(err):
			return &c.Progress, finding.Refusal("%s%s", finding.Text(err), c.leftBehind())
		case errors.Is(err, errAgain) && ctx.Err() == nil:
			continue
		default:
			c.Waits = finding.Text(err)
		}
		if s.Clock.Now().Sub(began) >= target.HoldMax || !clock.Sleep(ctx, s.Clock, min(target.PollPause, s.Poll)) {
			return &c.Progress, nil
		}
	}
}

// leftBehind describes the changes made so far and the state they leave. The text is appended to
// the error when a step is refused, because the caller then gets no Progress.
func (c *steps) leftBehind() (said string) {
	if c.Did != nil && !c.DryRun {
		said = ". Done so far: " + strings.Join(c.Did, "; ")
	}
	topics, _ := c.topics(c.s.Store.Image()) // ignore the error: a deleted topic has no state to describe
	switch {
	case c.Cancel, c.Step == StepVerify:
	case len(target.InState(topics, metadata.LinkDraining, metadata.LinkSealed)) > 0:
		said += ". The cutover has begun: repeat it, or lift its fence with `chronik link cutover TOPIC... --cancel`"
	case len(target.InState(topics, metadata.LinkReturning)) > 0:
		said += ". The topics refuse writes here: repeat the command, " +
			"or open them with `chronik link back TOPIC... --cancel`"
	}
	return said
}

// uncancelled returns an error if the command was cancelled since its first call; the repeated
// calls would otherwise start it again. waiting are the topics in the command's starting state.
// Request.Run identifies the state that they had at the first call.
func (c *steps) uncancelled(waiting []target.Topic) error {
	fields := make([]string, 0, 2*len(waiting))
	for _, t := range waiting {
		fields = append(fields, t.Name, strconv.FormatInt(t.Since.UnixNano(), 10))
	}
	now := fmt.Sprintf("%x", target.HashOf(fields...))
	c.Progress.Run = cmp.Or(c.Progress.Run, c.Request.Run, now)
	if len(waiting) > 0 && c.Progress.Run != now {
		return finding.Refusal("another command has cancelled this one, or changed its topics; see `chronik link status`")
	}
	return nil
}

func (c *steps) did(format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	if slices.Contains(c.Did, what) {
		return
	}
	if c.Did = append(c.Did, what); !c.DryRun {
		c.s.Logger.Info("a link has taken a step", "link", c.Link, "step", c.Step, "what", what)
	}
}

func (c *steps) warn(format string, args ...any) {
	if what := fmt.Sprintf(format, args...); !slices.Contains(c.Warnings, what) {
		c.Warnings = append(c.Warnings, what)
	}
}

func (c *steps) connect(ctx context.Context) (err error) {
	if c.source == nil {
		c.source, err = c.s.Connect(ctx, c.link)
	}
	return err
}

func (c *steps) copier() *settings.Copier { return settings.NewCopier(c.s.Cluster, c.link, c.source) }

// topics returns the topics of the request, sorted by name.
func (c *steps) topics(img *metadata.Image) (all []target.Topic, err error) {
	for _, name := range c.Topics {
		topic, t, err := target.Linked(img, c.Link, name)
		if err != nil {
			return nil, finding.Refusal("%s", finding.Text(err))
		}
		all = append(all, target.Topic{Topic: topic, LinkedTopic: t})
	}
	if len(c.Topics) == 0 {
		all = target.TopicsOf(img, c.Link)
		slices.SortFunc(all, func(a, b target.Topic) int { return strings.Compare(a.Name, b.Name) })
	}
	return all, nil
}

// look returns the status of the link, and the request's topics according to that status's metadata
// image.
func (c *steps) look(ctx context.Context) (*target.Status, []target.Topic, error) {
	if err := c.s.Store.Barrier(ctx); err != nil { // another node may have taken the last step
		return nil, nil, fmt.Errorf("reach the controller: %w", err)
	}
	status, err := c.s.Status(ctx, c.Link)
	if err != nil {
		return nil, nil, finding.Refusal("%s", finding.Text(err))
	}
	if followed := status.Image.Follows(); followed != "" {
		return nil, nil, finding.Refusal("this cluster follows %s, where link %s runs", followed, c.Link)
	}
	topics, err := c.topics(status.Image)
	return status, topics, err
}

// awaitLeaders returns an error until the leaders know that the topics are open, because clients do
// not retry a write that a leader refuses. It does not wait for a partition without a leader.
func (c *steps) awaitLeaders(status *target.Status, topics []target.Topic) error {
	for _, t := range target.InState(topics, metadata.LinkOpen) {
		for _, n := range target.PartitionsOf(t) {
			if _, ok := status.Partitions[n]; ok {
				continue
			}
			if c.s.Clock.Now().Sub(t.Since).Abs() < source.RequestMax {
				return fmt.Errorf("the leader of %s has not responded", n)
			}
			c.warn("topic %s is open, but some of its leaders do not respond; see `chronik explain %[1]s`", t.Name)
		}
	}
	return nil
}

// move changes the state of topics, all or none, and returns errAgain.
func (c *steps) move(ctx context.Context, topics []target.Topic, to metadata.LinkState, notes map[string]*string) error {
	cmd := metadata.ChangeLink{Link: c.Link, Reason: fmt.Sprintf("%s in link %s", to, c.Link)}
	for _, t := range topics {
		cmd.Topics = append(cmd.Topics, metadata.ChangeLinkedTopic{ID: t.TopicID(), From: t.State, To: to, Notes: notes})
	}
	if err := c.s.Change(ctx, cmd, false); err != nil {
		return err
	}
	return errAgain
}

const (
	// jobsMax limits the background steps (see jobs) that run on a node.
	jobsMax = 4
	// jobIdleMax is the time after which a job is cancelled if no call has asked for its result.
	jobIdleMax = 30 * time.Second
)

// errRuns means that a job has not ended yet.
var errRuns = errors.New("in progress")

// jobs are the steps that take longer than a call. A job is only in this node's memory; a call that
// does not find its job starts it anew.
type jobs struct {
	working sync.WaitGroup
	running atomic.Int32
	mu      contain.Mutex
	byKey   map[string]*job
	stopped bool
}

type job struct {
	bytes  atomic.Int64 // read so far
	asked  atomic.Bool
	cancel context.CancelFunc
	done   chan struct{}
	// Valid once done is closed:
	result Progress
	err    error
}

// jobKey returns the key of a job of this request. It includes the user, with whose permissions the
// job reads, and the topics' states, so that a result is not reused after they change.
func (c *steps) jobKey(what string, topics ...target.Topic) string {
	key := fmt.Appendf(nil, "%q %q %s %t %s", what, c.User, c.Link, c.DryRun, c.Topics)
	for _, t := range topics {
		key = fmt.Appendf(key, " %d", t.Since.UnixNano())
	}
	return string(key)
}

// job wraps work so that it runs with its own connection and Progress.
func (c *steps) job(work func(ctx context.Context, own *steps, j *job) error) func(context.Context, *job) error {
	own := &steps{s: c.s, Request: c.Request, link: c.link, Progress: Progress{Step: c.Step}}
	return func(ctx context.Context, j *job) error {
		if err := own.connect(ctx); err != nil {
			return err
		}
		defer own.source.Close()
		defer func() { j.result = own.Progress }()
		return work(ctx, own, j)
	}
}

// has reports whether a job runs, or has a result that no call has taken.
func (all *jobs) has(key string) bool {
	all.mu.Lock()
	defer all.mu.Unlock()
	return all.byKey[key] != nil
}

// await starts the job of a key unless it exists, and takes its result if it has ended.
func (c *steps) await(key string, work func(ctx context.Context, own *steps, j *job) error) error {
	all := &c.s.jobs
	all.mu.Lock()
	defer all.mu.Unlock()
	j := all.byKey[key]
	if j == nil {
		if all.stopped || all.running.Load() >= jobsMax {
			return fmt.Errorf("node %d runs at most %d verifications, cutovers and returns at a time", c.s.NodeID, jobsMax)
		}
		j = all.startLocked(c.s.Clock, key, c.job(work))
	}
	j.asked.Store(true)
	c.Bytes = j.bytes.Load()
	if !chans.Closed(j.done) {
		return errRuns
	}
	delete(all.byKey, key)
	j.cancel()
	c.Did, c.Warnings = append(c.Did, j.result.Did...), append(c.Warnings, j.result.Warnings...)
	c.Compared = append(c.Compared, j.result.Compared...)
	if j.err != nil && !finding.Lasting(j.err) { // report it now, before the next call restarts the job
		c.warn("step %s has failed, and begins again: %s", c.Step, finding.Text(j.err))
	}
	return j.err
}

func (all *jobs) startLocked(clk clock.Clock, key string, work func(context.Context, *job) error) *job {
	ctx, cancel := context.WithCancel(context.Background()) // the job outlives the call
	j := &job{cancel: cancel, done: make(chan struct{})}
	all.byKey[key] = j
	all.running.Add(1)
	all.working.Go(func() {
		defer service.Start(ctx, func(ctx context.Context) {
			j.err = contain.Do(func() error { return work(ctx, j) })
			all.running.Add(-1)
			close(j.done)
		})()
		for clock.Sleep(ctx, clk, jobIdleMax) && j.asked.Swap(false) {
		}
		all.mu.Lock()
		defer all.mu.Unlock()
		if all.byKey[key] == j {
			delete(all.byKey, key)
		}
	})
	return j
}

// StopJobs cancels all jobs, and waits for them.
func (s *Runner) StopJobs() {
	all := &s.jobs
	defer all.working.Wait()
	all.mu.Lock()
	defer all.mu.Unlock()
	all.stopped = true
	for _, j := range all.byKey {
		j.cancel()
	}
}
