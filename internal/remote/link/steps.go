package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/clock"
	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

const (
	// callMax limits one call of Verify, Cutover or Back.
	callMax = 15 * time.Second
	// holdMax is how long such a call waits for a step before it returns with the reason for the
	// wait.
	holdMax = 2 * time.Second
	// pollPause is the time between two checks while a call waits.
	pollPause = 200 * time.Millisecond
)

// Call runs a request of Kafka's API on a node of this cluster, with the operator's permissions.
type Call func(ctx context.Context, node kafka.BrokerID, req kmsg.Request) (kmsg.Response, error)

// Request asks for a verification, a cutover or a return. The caller repeats it, at any node, until
// the step is StepDone.
type Request struct {
	Link   string
	Topics []string // for Verify, all if it is empty
	User   string   // the principal whose permissions Call has
	Call   Call
	// MayRead returns why User cannot read a topic here. It is valid only during the call.
	MayRead func(topic string) error
	DryRun  bool
	Run     string // Progress.Run of the previous call
	Cancel  bool   // Cutover and Back: return to the state before
	// Force lets Cutover proceed without the source, and abort open transactions. It lets Back
	// proceed despite the harm that checkReturn finds.
	Force bool

	// Only for Cutover:
	Fence    Fence
	NoVerify bool
}

// Step is a part of a verification, a cutover or a return.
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

// Progress is the result of one call. Its texts are for people.
type Progress struct {
	Step     Step
	Waits    string   // why the step is not complete
	Did      []string // the changes of this call; in a dry run, those that would follow
	Warnings []string
	Bytes    int64 // that the step has read so far
	Run      string

	Compared []Compared // of a verification that has ended
	Cutovers []Cutover
}

// steps is one call of Verify, Cutover or Back.
type steps struct {
	s *Service
	Request
	Progress
	link   *metadata.Link
	source *Source // nil until connect
}

// linkedTopic is a topic with its state in the link.
type linkedTopic struct {
	*metadata.Topic
	*metadata.LinkedTopic
}

func (t linkedTopic) id() kafka.TopicID { return t.Topic.ID }

// errAgain means that the next step can begin at once.
var errAgain = errors.New("the state of the topics has changed")

// advance calls next until it succeeds, fails permanently or has taken holdMax. next derives the
// step from the metadata each time, so another node can continue if this one fails.
func (s *Service) advance(ctx context.Context, r Request, next func(*steps, context.Context) error) (_ *Progress, err error) {
	ctx, cancel := context.WithTimeout(ctx, callMax)
	defer cancel()
	r.Topics = slices.Compact(slices.Sorted(slices.Values(r.Topics)))
	c := &steps{s: s, Request: r, Progress: Progress{Step: StepCheck}}
	if c.link, err = s.Find(ctx, r.Link); err != nil {
		return &c.Progress, err
	}
	if _, err := c.topics(s.o.Store.Image()); err != nil {
		return &c.Progress, err
	}
	defer func() {
		if c.source != nil {
			c.source.Close()
		}
	}()
	for began := s.o.Clock.Now(); ; {
		switch err := next(c, ctx); {
		case err == nil:
			c.Step, c.Waits = StepDone, ""
			return &c.Progress, nil
		case lasting(err):
			return &c.Progress, refusal("%s%s", text(err), c.leftBehind())
		case errors.Is(err, errAgain) && ctx.Err() == nil:
			continue
		default:
			c.Waits = text(err)
		}
		if s.o.Clock.Now().Sub(began) >= holdMax || !clock.Sleep(ctx, s.o.Clock, min(pollPause, s.o.Poll)) {
			return &c.Progress, nil
		}
	}
}

// leftBehind describes the changes made so far and the state they leave. It is appended to a
// refusal, which is returned instead of the call's progress.
func (c *steps) leftBehind() (said string) {
	if c.Did != nil && !c.DryRun {
		said = ". Done so far: " + strings.Join(c.Did, "; ")
	}
	topics, _ := c.topics(c.s.o.Store.Image()) // nothing is left of a deleted topic
	switch {
	case c.Cancel, c.Step == StepVerify:
	case len(inState(topics, metadata.LinkDraining, metadata.LinkSealed)) > 0:
		said += ". The cutover has begun: repeat it, or lift its fence with `chronik link cutover --cancel`"
	case len(inState(topics, metadata.LinkReturning)) > 0:
		said += ". The topics refuse writes here: repeat the command, or open them with `chronik link back --cancel`"
	}
	return said
}

// uncancelled returns an error if the command was cancelled since its first call; the repeated
// calls would otherwise start it again. waiting are the topics in the command's starting state. Run
// identifies them as the first call saw them.
func (c *steps) uncancelled(waiting []linkedTopic) error {
	fields := make([]string, 0, 2*len(waiting))
	for _, t := range waiting {
		fields = append(fields, t.Name, strconv.FormatInt(t.Since.UnixNano(), 10))
	}
	now := fmt.Sprintf("%x", hashOf(fields...))
	c.Progress.Run = cmp.Or(c.Progress.Run, c.Request.Run, now)
	if len(waiting) > 0 && c.Progress.Run != now {
		return refusal("another command has cancelled this one, or changed its topics; see `chronik link status`")
	}
	return nil
}

// refusal returns a permanent error.
func refusal(format string, args ...any) error { return kafka.ErrPolicyViolation.With(format, args...) }

// lasting reports whether an error of either cluster is permanent.
func lasting(err error) bool {
	code := kafka.CodeOf(err)
	if e, ok := errors.AsType[*kerr.Error](err); ok {
		code = e.Code
	}
	return slices.ContainsFunc([]*kerr.Error{
		kerr.PolicyViolation, kerr.InvalidRequest, kerr.InvalidTxnState, kerr.UnsupportedVersion, kerr.SaslAuthenticationFailed,
		kerr.TopicAuthorizationFailed, kerr.GroupAuthorizationFailed, kerr.ClusterAuthorizationFailed,
		kerr.MessageTooLarge, kerr.RecordListTooLarge, kerr.InvalidRecord, kerr.InvalidTimestamp,
	}, func(e *kerr.Error) bool { return e.Code == code })
}

// text returns an error's message without the name of its Kafka error code.
func text(err error) string {
	if e, ok := errors.AsType[*kafka.Error](err); ok && e.Msg != "" {
		return strings.Replace(err.Error(), e.Name+": ", "", 1)
	}
	return err.Error()
}

func (c *steps) did(format string, args ...any) {
	what := fmt.Sprintf(format, args...)
	if slices.Contains(c.Did, what) {
		return
	}
	if c.Did = append(c.Did, what); !c.DryRun {
		c.s.o.Logger.Info("a link has taken a step", "link", c.Link, "step", c.Step, "what", what)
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

// topics returns the topics of the request, sorted by name.
func (c *steps) topics(img *metadata.Image) (all []linkedTopic, err error) {
	for _, name := range c.Topics {
		topic, t, err := Linked(img, c.Link, name)
		if err != nil {
			return nil, refusal("%s", text(err))
		}
		all = append(all, linkedTopic{topic, t})
	}
	if len(c.Topics) == 0 {
		for topic, t := range img.LinkedTopics(c.Link) {
			all = append(all, linkedTopic{topic, t})
		}
		slices.SortFunc(all, func(a, b linkedTopic) int { return strings.Compare(a.Name, b.Name) })
	}
	return all, nil
}

// look returns the status of the link, and the topics of the request in its image.
func (c *steps) look(ctx context.Context) (*Status, []linkedTopic, error) {
	if err := c.s.o.Store.Barrier(ctx); err != nil { // another node may have taken the last step
		return nil, nil, fmt.Errorf("reach the controller: %w", err)
	}
	status, err := c.s.Status(ctx, c.Link)
	if err != nil {
		return nil, nil, refusal("%s", text(err))
	}
	if followed := status.Image.Follows(); followed != "" {
		return nil, nil, refusal("this cluster follows %s, where link %s runs", followed, c.Link)
	}
	topics, err := c.topics(status.Image)
	return status, topics, err
}

// awaitLeaders returns an error until the leaders know that the topics are open, because clients do
// not retry a write that a leader refuses. It does not wait for a partition without a leader.
func (c *steps) awaitLeaders(status *Status, topics []linkedTopic) error {
	for _, t := range inState(topics, metadata.LinkOpen) {
		for _, n := range partitionsOf(t) {
			if _, ok := status.Partitions[n]; ok {
				continue
			}
			if c.s.o.Clock.Now().Sub(t.Since).Abs() < requestMax {
				return fmt.Errorf("the leader of %s has not responded", n)
			}
			c.warn("topic %s is open, but some of its leaders do not respond; see `chronik explain %[1]s`", t.Name)
		}
	}
	return nil
}

// move changes the state of topics, all or none, and returns errAgain.
func (c *steps) move(ctx context.Context, topics []linkedTopic, to metadata.LinkState, notes map[string]*string) error {
	cmd := metadata.ChangeLink{Link: c.Link, Reason: fmt.Sprintf("%s in link %s", to, c.Link)}
	for _, t := range topics {
		cmd.Topics = append(cmd.Topics, metadata.ChangeLinkedTopic{ID: t.id(), From: t.State, To: to, Notes: notes})
	}
	if err := c.s.Change(ctx, cmd, false); err != nil {
		return err
	}
	return errAgain
}

// noting returns the change that sets a note of a topic, or removes it if value is empty.
func noting(t linkedTopic, key, value string) metadata.ChangeLinkedTopic {
	change := metadata.ChangeLinkedTopic{ID: t.id(), From: t.State, To: t.State, Notes: map[string]*string{key: nil}}
	if value != "" {
		change.Notes[key] = &value
	}
	return change
}

func (s *Service) changeTopics(ctx context.Context, link string, changes []metadata.ChangeLinkedTopic) error {
	if len(changes) == 0 {
		return nil
	}
	return s.Change(ctx, metadata.ChangeLink{Link: link, Reason: "progress of link " + link, Topics: changes}, false)
}

// inState returns the topics that have one of the states.
func inState(topics []linkedTopic, states ...metadata.LinkState) []linkedTopic {
	return slices.DeleteFunc(slices.Clone(topics), func(t linkedTopic) bool { return !slices.Contains(states, t.State) })
}

// startOf returns the first offset that consumers can read here.
func startOf(img *metadata.Image, topic *metadata.Topic, p PartitionStatus) kafka.Offset {
	return max(p.Start, img.LinkedPartition(topic.TopicPartition(p.Index)).Start)
}

func namesOf(topics []linkedTopic) []string {
	names := make([]string, len(topics))
	for i, t := range topics {
		names[i] = t.Name
	}
	return names
}

func partitionsOf(topics ...linkedTopic) (all []Name) {
	for _, t := range topics {
		for p := range t.Partitions.All() {
			all = append(all, Name{t.Name, p.Index})
		}
	}
	return all
}

// some joins the first few names for a message.
func some(names []string) string { return human.List(names, 10) }
