package groupapi

import (
	"context"
	"fmt"
	"net/http"
	"slices"
	"sort"

	"chronik/internal/base/human"
	"chronik/internal/base/kafka"
	"chronik/internal/base/shell"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/web"
)

// groupSkip is a move that gets a consumer group past one record.
type groupSkip struct {
	move
	record      api.GroupSkipped
	log         *admin.Log
	withEarlier bool
}

// skipInGroup gets a consumer group past a record. It needs the permissions of a commit.
func (a *API) skipInGroup(ctx context.Context, r *web.Request, body *api.GroupSkip) (api.ResultView, error) {
	name := r.PathValue("group")
	place, id, err := a.recordToSkip(r, name, body.Skip)
	if err != nil {
		return api.ResultView{}, err
	}
	s := &groupSkip{
		move: move{
			group: name, id: body.MoveID, uncommitted: body.Uncommitted, force: body.Force,
			timeoutMillis: body.TimeoutMillis, awaitSessions: body.AwaitSessions,
		},
		record:      api.GroupSkipped{RecordPlace: place},
		log:         &admin.Log{Partition: admin.Partition{Topic: place.Topic, Index: place.Partition}, ID: id},
		withEarlier: body.WithEarlier,
	}
	err = a.runSkip(ctx, r, s)
	if !r.DryRun {
		change := fmt.Sprintf("skip record %v of group %s", place, web.Clip(name))
		if s.record.Past {
			change += ", which is already past it"
		} else if s.record.Earlier > 0 && err == nil {
			change += ", with " + human.Count(s.record.Earlier, "earlier record")
		}
		r.Client.Audit(s.describe(change), err)
	}
	return api.ResultView{GroupSkip: &s.record, Move: &s.view}, err
}

func (a *API) runSkip(ctx context.Context, r *web.Request, s *groupSkip) error {
	waiting, cancel := context.WithTimeout(ctx, moveWait)
	defer cancel()
	if err := a.openMove(waiting, &s.move); err != nil {
		return err
	}
	if s.status.Type == group.ShareType {
		return web.Conflict("group %s is a share group: use `chronik queue skip %s %v`",
			s.group, shell.Word(s.group), s.record.RecordPlace)
	}
	if a.findBounds(waiting, []*admin.Log{s.log}); s.log.Err != nil {
		return resetError(s.log.Failure())
	}
	to := []group.Position{{Partition: s.log.ID, Offset: s.record.Offset + 1}}
	if s.state == nil {
		if err := a.checkSkip(waiting, r, s); err != nil || s.record.Past {
			return err
		}
		reset := &group.Reset{To: to, Skip: true, Highest: max(s.record.From, to[0].Offset)}
		if !s.withEarlier {
			reset.Lowest = a.lowestCommit(waiting, s)
		}
		if err := a.beginMove(waiting, r, &s.move, reset); err != nil {
			return err
		}
	}
	if r.DryRun {
		return nil
	}
	if !slices.Equal(s.state.To, to) {
		return conflictIn("move_id", "group %s knows this ID from another request", s.group)
	}
	if err := a.awaitMove(waiting, r, &s.move); err != nil {
		return err
	}
	a.countEarlier(ctx, s, s.state.Before[0].Offset)
	s.record.Past = s.state.Outcome == group.ResetPast
	if s.state.Outcome == group.ResetEarlier {
		return a.refuseEarlier(ctx, s)
	}
	return nil
}

// checkSkip compares the record with the log and the committed offset.
func (a *API) checkSkip(ctx context.Context, r *web.Request, s *groupSkip) error {
	g, err := a.adminOf(r, s.group).Progress(ctx, s.group)
	if err != nil {
		return groupError(s.group, err)
	}
	if !slices.Contains(s.status.Topics, s.log.Topic) && !slices.Contains(g.Topics(), s.log.Topic) {
		return web.Conflict("group %s does not read the topic %s", s.group, s.log.Topic)
	}
	from, committed := g.Offsets[s.log.Partition]
	if !committed {
		from = -1
	}
	at := int64(s.record.Offset)
	if from <= at && (at < s.log.Start || at >= s.log.End) {
		return web.Refuse(http.StatusConflict, kafka.ErrOffsetOutOfRange.With(
			"there is no record %v: the log starts at offset %d, and ends before %d",
			s.record.RecordPlace, s.log.Start, s.log.End))
	}
	a.countEarlier(ctx, s, kafka.Offset(from))
	s.record.Past = from > at && !a.mayBeInHand(ctx, s)
	// Members may yet commit the earlier records when they hand back the partition. But if one that
	// has no offset does not, it would lose its position.
	mayCommit := committed && s.status.Members > 0 && !r.DryRun
	if s.record.Earlier > 0 && !s.withEarlier && !mayCommit {
		return a.refuseEarlier(ctx, s)
	}
	return nil
}

// mayBeInHand reports whether a member may be stuck at a record that the group has committed: the
// last one, which its client may have committed when it was polled. After a move that has given up
// this record, no member has it.
func (a *API) mayBeInHand(ctx context.Context, s *groupSkip) bool {
	after := s.record.Offset + 1
	return s.status.Members > 0 && int64(after) <= s.log.End && int64(s.record.From) <= s.log.End &&
		!slices.Contains(s.status.Skipped, group.Position{Partition: s.log.ID, Offset: s.record.From}) &&
		a.recordsIn(ctx, s.log.ID, after, s.record.From) == 0
}

// countEarlier describes the skip of a group whose committed offset is from.
func (a *API) countEarlier(ctx context.Context, s *groupSkip, from kafka.Offset) {
	s.record.From = from
	s.record.Earlier = a.recordsIn(ctx, s.log.ID, s.first(), s.record.Offset)
}

// first returns the offset at which the group would continue without the skip.
func (s *groupSkip) first() kafka.Offset { return max(s.record.From, kafka.Offset(s.log.Start)) }

// recordsIn counts the records of a range, without markers and aborted records. The result may be
// too high, but not too low.
func (a *API) recordsIn(ctx context.Context, id kafka.TopicPartition, from, to kafka.Offset) int64 {
	if from >= to {
		return 0
	}
	span := bounds.Span{ID: id, From: from, To: to}
	return int64(to-from) - a.Bounds.Skipped(ctx, []bounds.Span{span})[span]
}

// lowestCommit returns the lowest committed offset from which the skipped record is the next one.
// The coordinator cannot read logs, and decides with this offset once the members have committed.
func (a *API) lowestCommit(ctx context.Context, s *groupSkip) kafka.Offset {
	first, record := s.first(), s.record.Offset
	if s.record.Earlier == 0 && first == kafka.Offset(s.log.Start) {
		return 0
	} else if s.record.Earlier == 0 {
		return min(first, record)
	}
	hasRecords := func(back int) bool { return a.recordsIn(ctx, s.log.ID, record-kafka.Offset(back), record) > 0 }
	back := 1 // the previous record is usually close, so search outwards
	for back < int(record-first) && !hasRecords(back) {
		back *= 2
	}
	back = sort.Search(min(back, int(record-first)), hasRecords)
	return record - kafka.Offset(back) + 1
}

func (a *API) refuseEarlier(ctx context.Context, s *groupSkip) error {
	return conflictIn("with_earlier",
		"group %s has not committed %s before %v (offsets %d to %d), so nothing was skipped",
		s.group, human.Count(s.record.Earlier, "record"), s.record.RecordPlace, s.first(), a.lowestCommit(ctx, s)-1)
}
