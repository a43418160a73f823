package link

import (
	"context"
	"encoding/json"
	"errors"
	"fmt"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// returnNote is the key of a returning in the notes of a topic. It never changes.
const returnNote = "return"

// returning is what makes a return repeatable: the source drops a batch that arrives twice from one
// producer, and that producer's records show how far an earlier attempt came.
type returning struct {
	Producer kafka.Producer `json:"producer"`
	Ends     []kafka.Offset `json:"ends"` // of the source's partitions before the first record
}

// Back takes the next steps to return open topics to the source: it bars clients, waits for their
// transactions, removes the fence, produces the committed records, and commits the groups' offsets.
func (s *Service) Back(ctx context.Context, r Request) (*Progress, error) {
	return s.advance(ctx, r, (*steps).back)
}

func (c *steps) back(ctx context.Context) error {
	status, all, err := c.look(ctx)
	if err != nil {
		return err
	}
	if fed := inState(all, metadata.LinkFollowing, metadata.LinkDraining, metadata.LinkSealed); len(fed) > 0 {
		return refusal("topic %s is %s, and has no records of its own; take back a cutover with `chronik link cutover --cancel %[1]s`", fed[0].Name, fed[0].State)
	}
	if c.Cancel {
		return c.reopen(ctx, inState(all, metadata.LinkReturning, metadata.LinkReturned))
	}
	topics, key := inState(all, metadata.LinkOpen, metadata.LinkReturning), c.jobKey("back")
	if len(topics) == 0 {
		return nil
	}
	catalog, err := c.returnable(ctx, topics)
	if err != nil {
		return err
	}
	if c.DryRun {
		c.did("would refuse writes, and send the committed records since the cutover and the offsets of groups: %s", some(namesOf(topics)))
		return c.unfence(ctx, topics)
	}
	if open := inState(topics, metadata.LinkOpen); len(open) > 0 {
		return c.move(ctx, open, metadata.LinkReturning, nil)
	}
	c.Step = StepDrain
	for _, n := range partitionsOf(topics...) {
		if p, ok := status.Partitions[n]; !ok || p.LastStable < p.End {
			return fmt.Errorf("%s has an open transaction, or its leader has not committed all records yet", n)
		}
	}
	c.Step = StepCopy
	if err := c.noteReturn(ctx, topics); err != nil {
		return err
	}
	if err := c.unfence(ctx, topics); err != nil {
		return err
	}
	own := &steps{s: c.s, Request: c.Request, link: c.link}
	if err := c.await(key, func(ctx context.Context, j *job) error { return own.sendAll(ctx, j, status, catalog, topics) }); err != nil {
		return err
	}
	return c.move(ctx, topics, metadata.LinkReturned, nil)
}

func (c *steps) reopen(ctx context.Context, topics []linkedTopic) error {
	switch {
	case len(topics) == 0:
		return nil
	case c.DryRun:
		c.did("would open for writing again: %s", some(namesOf(topics)))
		return nil
	}
	err := c.move(ctx, topics, metadata.LinkOpen, nil)
	if errors.Is(err, errAgain) {
		c.did("opened for writing again: %s", some(namesOf(topics)))
		c.warn("the source may no longer be fenced, and keeps the records that it has got")
	}
	return err
}

// returnable returns the source's topics if they can take the records.
func (c *steps) returnable(ctx context.Context, topics []linkedTopic) (*Catalog, error) {
	if err := c.connect(ctx); err != nil {
		return nil, err
	}
	catalog, err := c.source.Catalog(ctx, namesOf(topics))
	if err != nil {
		return nil, err
	}
	for _, t := range topics {
		switch missing, err := absent(t, catalog.Topics[t.Name]); {
		case err != nil:
			return nil, err
		case missing != "":
			return nil, refusal("topic %s: %s", t.Name, missing)
		case len(catalog.Topics[t.Name].Partitions) < t.Partitions.Len():
			return nil, refusal("topic %s has %d partitions here; add the missing ones at the source", t.Name, t.Partitions.Len())
		}
	}
	return catalog, nil
}

// noteReturn returns errAgain if it has added notes.
func (c *steps) noteReturn(ctx context.Context, topics []linkedTopic) error {
	var changes []metadata.ChangeLinkedTopic
	for _, t := range topics {
		if t.Notes[returnNote] != "" {
			continue
		}
		resp, err := kmsg.NewPtrInitProducerIDRequest().RequestWith(ctx, c.source.Client)
		if err == nil {
			err = kerr.ErrorForCode(resp.ErrorCode)
		}
		if err != nil {
			return fmt.Errorf("get a producer ID from the source: %w", err)
		}
		ends, err := c.source.Offsets(ctx, Latest, partitionsOf(t))
		if err != nil {
			return err
		}
		r := returning{Producer: kafka.Producer{ID: kafka.ProducerID(resp.ProducerID), Epoch: kafka.ProducerEpoch(resp.ProducerEpoch)}}
		for _, n := range partitionsOf(t) {
			r.Ends = append(r.Ends, ends[n])
		}
		note, _ := json.Marshal(r) // only numbers
		change := noting(t, returnNote, string(note))
		change.KeepNotes = true // another node may have begun to send
		changes = append(changes, change)
	}
	if err := c.s.changeTopics(ctx, c.Link, changes); err != nil || changes == nil {
		return err
	}
	return errAgain
}
