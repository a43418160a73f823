package groupapi

import (
	"context"
	"fmt"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/chans"
	"chronik/internal/base/contain"
	"chronik/internal/cluster/bounds"
	"chronik/internal/node/auth"
	"chronik/internal/node/deadletter/retry"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// A page of readers looks for the dead letters of up to lookUpsMax groups, for up to lookUpWait.
const (
	lookUpsMax = 5
	lookUpWait = 2 * time.Second
)

// addOutcomes says how the share groups in a page of readers have finished the record, where their
// states leave that open. Only a dead letter can tell.
func (a *API) addOutcomes(r *web.Request, q *readersQuery, page *api.Readers) {
	ctx, cancel := context.WithTimeout(r.Context(), lookUpWait)
	defer cancel()
	source := chans.OnceValue(func() retry.Source {
		s, span := retry.Source{Topic: q.Topic, ID: q.ID, Offset: q.Offset}, bounds.Span{ID: q.ID, From: q.Offset, To: q.Offset + 1}
		if topic := a.Metadata.Image().TopicByID(q.ID.Topic); topic != nil {
			s.ID.Topic = topic.FirstID()
		}
		if millis, ok := a.Bounds.FirstTimes(ctx, []bounds.Span{span})[span]; ok && millis != bounds.Untimed {
			s.Time = time.UnixMilli(millis)
		}
		return s
	})
	var lookUps contain.Group
	defer lookUps.Wait()
	started := 0
	for i := range page.Groups {
		row := &page.Groups[i]
		if row.State != api.ReaderFinished || row.Outcome == api.OutcomeAccepted {
			continue
		}
		name := row.ExactName()
		switch row.Outcome = api.OutcomeUnknown; {
		case !r.Client.May(acl.DescribeConfigs, acl.Group, name):
			row.OutcomeNote = lettersDenied
		case a.keysOf(name).DeadLetterTopic == "" && row.MaybeUndelivered:
			row.OutcomeNote = "the group probably began or was reset at a later offset"
		case a.keysOf(name).DeadLetterTopic == "":
			row.OutcomeNote = "the group has no dead-letter topic, which would tell"
		case !a.mayReadLetters(r, name):
			row.OutcomeNote = lettersDenied
		case started == lookUpsMax:
			row.OutcomeNote = fmt.Sprintf("one request searches the dead letters of only %d groups, so select this one by name", lookUpsMax)
		default:
			started++
			lookUps.Go(func() {
				if err := a.lookUp(ctx, r, source(), row); err != nil {
					row.OutcomeNote = "its dead letters cannot be read: " + letterRefusal(err, "").Error()
				}
			})
		}
	}
}

const lettersDenied = "its dead letters would tell, and need the permissions of `chronik queue dead`"

// mayReadLetters checks the login and the permissions of GET /v1/dead-letters, other than that on
// the group. A refused request would be a line in the audit log each time a page refreshes.
func (a *API) mayReadLetters(r *web.Request, group string) bool {
	return (r.Client.Principal != auth.Anonymous || r.CheckKafkaLogin(web.ReadingRecords) == nil) &&
		r.Client.May(acl.Describe, acl.Group, retry.ID(group)) && r.Client.May(acl.Read, acl.Topic, a.keysOf(group).DeadLetterTopic)
}

// lookUp looks for a group's dead letter of a record, and stores the result in row.
func (a *API) lookUp(ctx context.Context, r *web.Request, source retry.Source, row *api.RecordReader) error {
	letters, err := a.openLetters(ctx, r, row.ExactName(), new([]string))
	if err != nil {
		return err
	}
	switch found, err := letters.Find(ctx, source); {
	case err != nil:
		return err
	case found.Letter != nil:
		pending, err := letters.Pending(ctx)
		if err != nil {
			return err
		}
		reader, err := a.letterReader(r, letters.Topic)
		if err != nil {
			return err
		}
		letter := letterView(ctx, reader, found.Letter, pending(found.Letter.Place()))
		row.Outcome, row.Letter, row.Deliveries, row.Cause = api.OutcomeDead, &letter, max(0, letter.Deliveries), letter.Cause
	case found.Partial:
		row.OutcomeNote = "no dead letter is in the part of " + letters.Topic + " that was searched; `chronik queue dead --all` reads all"
	case found.Trimmed:
		row.OutcomeNote = letters.Topic + " has no dead letter for it, but its oldest letters were deleted"
	default:
		row.Outcome = api.OutcomeNoLetter
	}
	return nil
}
