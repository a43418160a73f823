package cutover

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"slices"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/remote/link/finding"
	"chronik/internal/remote/link/source"
	"chronik/internal/remote/link/target"
)

// Keys of the notes, key-value pairs in the metadata, that a link stores with a topic during a move
// back to the source (a return).
const (
	// returnNote holds a value of type returning, as JSON. It never changes once written.
	returnNote = "return"
	// sentNote holds the ends of the source's partitions after the last returned record. It is
	// absent while the return runs.
	sentNote = "sent"
	// liftedNote holds the kind of write-denying ACLs (Fence) that a return has removed at the
	// source, so that a cancellation can restore it.
	liftedNote = "lifted"
)

// returning is the state that lets an interrupted move back to the source (a return) continue
// without duplicates. All attempts use the same producer, so the source drops a batch that arrives
// twice. That producer's records after Ends show how far earlier attempts got.
type returning struct {
	Producer kafka.Producer `json:"producer"`
	Ends     []kafka.Offset `json:"ends"` // the ends of the source's partitions before the first record was sent back
}

// Back takes the next steps of a return, which moves topics back to the source after their cutover.
// It blocks clients here, waits for their transactions, removes the source's fence, produces the
// committed records there, and commits the groups' offsets.
func (s *Runner) Back(ctx context.Context, r Request) (*Progress, error) {
	return s.advance(ctx, r, (*steps).back)
}

func (c *steps) back(ctx context.Context) error {
	status, all, err := c.look(ctx)
	if err != nil {
		return err
	}
	if fed := target.InState(all, metadata.LinkFollowing, metadata.LinkDraining, metadata.LinkSealed); len(fed) > 0 {
		return finding.Refusal("topic %s is %s, and has no records of its own; take back a cutover with `chronik link cutover --cancel %[1]s`", fed[0].Name, fed[0].State)
	}
	if c.Cancel {
		return c.reopen(ctx, status, all)
	}
	topics := target.InState(all, metadata.LinkOpen, metadata.LinkReturning)
	if len(topics) == 0 {
		return nil
	}
	open := target.InState(topics, metadata.LinkOpen)
	if err := c.uncancelled(open); err != nil {
		return err
	}
	catalog, err := c.returnable(ctx, topics)
	if err != nil {
		return err
	}
	if len(open) > 0 {
		if err := c.checkReturn(ctx, status.Image, open); err != nil {
			return err
		}
		if !c.DryRun {
			if err := c.checkRecords(status, catalog, topics); err != nil {
				return err
			}
			return c.move(ctx, open, metadata.LinkReturning, map[string]*string{sentNote: nil})
		}
	}
	if err := c.checkWritingAgain(ctx, target.InState(topics, metadata.LinkReturning)); err != nil {
		return err
	}
	if c.DryRun {
		if err := c.checkRecords(status, catalog, topics); err != nil {
			return err
		}
		c.did("would refuse writes, and send the committed records since the cutover and the offsets of groups: %s", finding.Some(target.NamesOf(topics)))
		return c.unfence(ctx, topics)
	}
	c.Step = StepDrain
	if err := c.quiet(ctx, status, topics); err != nil {
		return err
	}
	c.Step = StepCopy
	if err = c.send(ctx, status, catalog, topics); finding.Lasting(err) {
		c.fenceAgain(ctx)
	}
	return err
}

// fenceAgain restores the ACLs that deny writes at the source (fences) after a move back to it was
// refused. The source still lacks records until the operator acts, and no other producer may write
// there first.
func (c *steps) fenceAgain(ctx context.Context) {
	topics, err := c.topics(c.s.Store.Image())
	if err == nil {
		if topics = target.InState(topics, metadata.LinkReturning); len(topics) > 0 {
			err = c.refence(ctx, topics)
		}
	}
	if err != nil {
		c.did("could not fence the source again: %s", finding.Text(err))
	}
}

// send removes the ACLs that deny writes at the source, and runs those steps of a move back
// (Runner.Back) that write there.
func (c *steps) send(ctx context.Context, status *target.Status, catalog *source.Catalog, topics []target.Topic) error {
	for _, n := range target.PartitionsOf(topics...) {
		if catalog.Topics[n.Topic].Partitions[n.Index].Leader < 0 && !c.s.jobs.has(c.jobKey("back", topics...)) {
			return fmt.Errorf("%s has no leader at the source", n)
		}
	}
	if err := c.lift(ctx, topics); err != nil { // lift the fence first: it can make the source deny a producer ID
		return err
	}
	if err := c.noteReturn(ctx, topics); err != nil {
		return err
	}
	if err := c.await(c.jobKey("back", topics...), func(ctx context.Context, own *steps, j *job) error {
		return own.sendAll(ctx, j, status, catalog, topics)
	}); err != nil {
		return err
	}
	return c.move(ctx, topics, metadata.LinkReturned, nil)
}

// quiet returns nil once the topics' records and group offsets can no longer change in this
// cluster, and an error until then.
func (c *steps) quiet(ctx context.Context, status *target.Status, topics []target.Topic) error {
	for _, n := range target.PartitionsOf(topics...) {
		if p, ok := status.Partitions[n]; !ok || p.LastStable < p.End {
			return fmt.Errorf("%s has an open transaction, or its leader has not committed all records yet", n)
		}
	}
	if c.s.jobs.has(c.jobKey("back", topics...)) { // the running job has already read the offsets
		return nil
	}
	nodes, err := c.s.Survey(ctx, target.SurveyRequest{Groups: true, Topics: target.NamesOf(topics)})
	if err == nil && nodes.Pending != nil {
		err = fmt.Errorf("the groups %s have offsets in an open transaction", finding.SomeOf(nodes.Pending))
	}
	return err
}

// cleaned names the partitions in which compaction has removed tombstones that must be sent back to
// the source; "" if there are none.
func (c *steps) cleaned(ctx context.Context, topics []target.Topic) (string, error) {
	nodes, err := c.s.Survey(ctx, target.SurveyRequest{Topics: target.NamesOf(topics)})
	if err != nil || nodes.Cleaned == nil {
		return "", err
	}
	return fmt.Sprintf("compaction has removed tombstones or markers that were written after the cutover, "+
		"so the source may keep keys that were deleted here: %s", finding.SomeOf(nodes.Cleaned)), nil
}

// reopen cancels a move back to the source. It first makes the topics writable here, because the
// source may be unreachable. It then denies writes at the source again and records its ends, so
// that the link can detect records of other producers.
func (c *steps) reopen(ctx context.Context, status *target.Status, topics []target.Topic) error {
	if barred := target.InState(topics, metadata.LinkReturning, metadata.LinkReturned); len(barred) > 0 && c.DryRun {
		c.did("would open for writing again: %s", finding.Some(target.NamesOf(barred)))
	} else if len(barred) > 0 {
		err := c.move(ctx, barred, metadata.LinkOpen, nil)
		if errors.Is(err, errAgain) {
			c.did("opened for writing again: %s", finding.Some(target.NamesOf(barred)))
		}
		return err
	}
	if err := c.awaitLeaders(status, topics); err != nil {
		return err
	}
	topics = slices.DeleteFunc(topics, func(t target.Topic) bool { return t.Notes[returnNote] == "" && t.Notes[liftedNote] == "" })
	if len(topics) == 0 {
		return nil
	}
	c.Step = StepFence
	if err := c.refence(ctx, topics); err != nil {
		return fmt.Errorf("the topics accept writes here, but writes at the source are not blocked yet: %w", err)
	}
	if c.DryRun {
		return nil
	}
	if err := c.noteSent(ctx, topics); err != nil {
		return err
	}
	grown, err := Growth(ctx, c.source, status.Image, topics)
	c.Warnings = append(c.Warnings, grown...)
	return err
}

// refence restores the ACLs that deny writes at the source, which a move back to it has removed.
func (c *steps) refence(ctx context.Context, topics []target.Topic) error {
	if err := c.connect(ctx); err != nil {
		return err
	}
	if _, err := c.source.Catalog(ctx, target.NamesOf(topics)); err != nil { // Catalog verifies the source's cluster ID
		return err
	}
	var changes []metadata.ChangeLinkedTopic
	for _, c.Fence = range []Fence{FenceDeny, FenceAllow} {
		lifted := slices.DeleteFunc(slices.Clone(topics), func(t target.Topic) bool { return Fence(t.Notes[liftedNote]) != c.Fence })
		if len(lifted) == 0 {
			continue
		}
		if err := c.fence(ctx, lifted); err != nil {
			return err
		}
		for _, t := range lifted {
			changes = append(changes, target.Noting(t, liftedNote, ""))
		}
	}
	if c.DryRun {
		return nil
	}
	return c.s.ChangeTopics(ctx, c.Link, changes)
}

// noteSent notes the source's ends after an incomplete move back to it, and then returns errAgain.
func (c *steps) noteSent(ctx context.Context, topics []target.Topic) error {
	var changes []metadata.ChangeLinkedTopic
	for _, t := range topics {
		if t.Notes[sentNote] != "" || t.Notes[returnNote] == "" {
			continue
		}
		if c.s.Clock.Now().Sub(t.Since).Abs() < c.s.Poll {
			return errors.New("the last batch that link back sent may not have reached the source yet")
		}
		ends, err := c.source.Offsets(ctx, source.Latest, target.PartitionsOf(t))
		if err != nil {
			return err
		}
		changes = append(changes, target.Noting(t, sentNote, noteOfEnds(t, ends)))
	}
	if changes != nil {
		return cmp.Or(c.s.ChangeTopics(ctx, c.Link, changes), errAgain)
	}
	return nil
}

func endsOf(t target.Topic, ends map[source.Name]kafka.Offset) []kafka.Offset {
	return lists.Map(target.PartitionsOf(t), func(n source.Name) kafka.Offset { return ends[n] })
}

func noteOfEnds(t target.Topic, ends map[source.Name]kafka.Offset) string {
	note, _ := json.Marshal(endsOf(t, ends)) // cannot fail: only numbers
	return string(note)
}

// returnable returns the source's topics, or an error if they cannot accept the returned records.
func (c *steps) returnable(ctx context.Context, topics []target.Topic) (*source.Catalog, error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	catalog, err := c.source.Catalog(ctx, target.NamesOf(topics))
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		switch missing, err := target.Absent(t, catalog.Topics[t.Name]); {
		case err != nil:
			return nil, err
		case missing != "":
			return nil, finding.Refusal("topic %s: %s", t.Name, missing)
		case len(catalog.Topics[t.Name].Partitions) < t.Partitions.Len():
			return nil, finding.Refusal("topic %s has %d partitions here; add the missing ones at the source", t.Name, t.Partitions.Len())
		}
	}
	return catalog, nil
}

// lift removes the ACLs that deny writes at the source (fences), after recording them for a
// cancellation.
func (c *steps) lift(ctx context.Context, topics []target.Topic) error {
	var changes []metadata.ChangeLinkedTopic
	for _, t := range topics {
		if fence := t.Notes[FenceNote]; fence != "" && fence != t.Notes[liftedNote] {
			changes = append(changes, target.Noting(t, liftedNote, fence))
		}
	}
	if err := c.s.ChangeTopics(ctx, c.Link, changes); err != nil {
		return err
	}
	return c.unfence(ctx, topics)
}

// noteReturn stores the starting state of a move back to the source (see returning) with the
// topics. It returns errAgain if it has added any.
func (c *steps) noteReturn(ctx context.Context, topics []target.Topic) error {
	topics = slices.DeleteFunc(slices.Clone(topics), func(t target.Topic) bool { return t.Notes[returnNote] != "" })
	if len(topics) == 0 {
		return nil
	}
	resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, c.source.Client)
	if err == nil {
		err = kerr.ErrorForCode(resp.ErrorCode)
	}
	switch denied := errors.Is(err, kerr.ClusterAuthorizationFailed); {
	case denied && c.Did != nil: // this call has just removed the ACLs that deny writes
		return errors.New("the source's brokers still enforce the ACLs that block writes")
	case denied:
		return finding.Refusal("%s", mayNotWrite)
	case err != nil:
		return fmt.Errorf("get a producer ID from the source: %w", err)
	}
	ends, err := c.source.Offsets(ctx, source.Latest, target.PartitionsOf(topics...))
	if err != nil {
		return err
	}
	producer := kafka.Producer{ID: kafka.ProducerID(resp.ProducerID), Epoch: kafka.ProducerEpoch(resp.ProducerEpoch)}
	var changes []metadata.ChangeLinkedTopic
	for _, t := range topics {
		note, _ := json.Marshal(returning{producer, endsOf(t, ends)}) // cannot fail: only numbers
		change := target.Noting(t, returnNote, string(note))
		change.KeepNotes = true // keep an existing note: another node may have begun to send
		changes = append(changes, change)
	}
	return cmp.Or(c.s.ChangeTopics(ctx, c.Link, changes), errAgain)
}
