package lag

import (
	"context"
	"slices"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/bounds"
	"chronik/internal/coord/group"
	"chronik/internal/coord/share"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/http/api"
)

// Place identifies a record by its partition and offset. Start is the start offset of that log.
type Place struct {
	Topic         string
	ID            kafka.TopicPartition
	Offset, Start kafka.Offset
}

// Reads reports whether a group has an offset or an assigned partition in a topic.
func Reads(v *group.View, topic string) bool {
	if RetriesOf(v) != "" {
		return false
	}
	return slices.ContainsFunc(v.Offsets, func(o group.OffsetView) bool { return o.Topic == topic }) ||
		slices.ContainsFunc(v.Members, func(m group.MemberView) bool { return len(m.Partitions[topic]) > 0 })
}

// byOffset returns a group's progress relative to the record, based only on its committed offset,
// which is negative if the group has none. The result's field Ahead still counts markers and
// aborted records.
func (p Place) byOffset(name, kind string, members int, committed kafka.Offset) api.RecordReader {
	committed = api.Resolved(committed, p.Start)
	r := api.RecordReader{Group: name, Type: kind, Members: members, State: api.ReaderUnread, Committed: committed}
	_, r.GroupBase64 = api.Text([]byte(name))
	switch {
	case committed < 0:
		r.State, r.Committed = api.ReaderNoPosition, kafka.NoOffset
	case kind == group.ShareType: // it finishes records in any order, so only its stored state tells more
		r.State = api.ReaderUnfinished
	case committed > p.Offset:
		r.State = api.ReaderPassed
	case p.Offset < p.Start:
		r.State = api.ReaderMissed
	default:
		r.Ahead = int64(p.Offset - max(committed, p.Start))
	}
	return r
}

// Reader returns the row of a group as its coordinator knows it. [Place.Refine] completes it.
func (p Place) Reader(v *group.View, now time.Time) api.RecordReader {
	o := group.OffsetView{Offset: kafka.NoOffset}
	if i := slices.IndexFunc(v.Offsets, func(o group.OffsetView) bool { return o.Topic == p.Topic && o.Partition == p.ID.Partition }); i >= 0 {
		o = v.Offsets[i]
	}
	r := p.byOffset(v.Group, v.Type, len(v.Members), o.Offset)
	r.CommittedAt = api.TimeOrNull(o.Committed)
	if s := p.stateOf(v); s != nil {
		p.stored(&r, s, now)
	}
	return r
}

// stateOf returns a share group's state in the partition; nil if v is not a share group or has no
// state there.
func (p Place) stateOf(v *group.View) *group.ShareView {
	for i := range v.Shares {
		if s := &v.Shares[i]; s.Topic == p.Topic && s.Partition == p.ID.Partition {
			return s
		}
	}
	return nil
}

// stored fills in r from the share group's state as its coordinator has stored it. That state does
// not say which records are locked.
func (p Place) stored(r *api.RecordReader, view *group.ShareView, now time.Time) {
	s := &view.State
	var run share.Run
	if i := slices.IndexFunc(s.Runs, func(run share.Run) bool { return run.First <= p.Offset && p.Offset < run.End }); i >= 0 {
		run = s.Runs[i]
	}
	r.Dead, r.Deliveries = s.Dead, run.Deliveries
	switch {
	case p.Offset < s.End && run.Len() == 0:
		r.State = api.ReaderFinished
		r.MaybeUndelivered = p.Offset < view.DeliveredFrom
		if s.Dead == 0 && !r.MaybeUndelivered {
			r.Outcome = api.OutcomeAccepted
		}
		return
	case run.Cause != share.NoCause:
		r.State, r.Cause = api.ReaderArchiving, deadletter.CauseText(run.Cause)
	case p.Offset < p.Start:
		r.State = api.ReaderMissed
		return
	case run.NotBefore > now.UnixMilli():
		r.State, r.Due = api.ReaderDelayed, new(dueTime(run.NotBefore))
	default:
		r.State = api.ReaderUnfinished
	}
	r.Ahead = s.Lag(max(p.Start, 0), p.Offset)
}

// Refine completes the groups in one page of a record's readers with facts that cost a call to the
// partition's leader: it takes markers and aborted records out of Ahead, and finds the locks.
// viewOf returns the whole view of a row's group; it is called only for share groups.
func (p Place) Refine(ctx context.Context, finder Finder, rows []api.RecordReader, viewOf func(name string) *group.View) {
	var keys []share.Key
	spans, views := make([]bounds.Span, len(rows)), make([]*group.View, len(rows))
	for i, r := range rows {
		from := r.Committed
		if r.Type == group.ShareType && (r.Ahead > 0 || r.State == api.ReaderUnfinished) {
			views[i], from = viewOf(r.ExactName()), p.Offset
			// Count only the offsets after the group's stored state: the state's ranges omit
			// transaction markers already.
			if s := p.stateOf(views[i]); s != nil {
				from, keys = s.State.End, append(keys, share.Key{Group: r.ExactName(), Partition: p.ID})
			}
		}
		if from = max(from, p.Start); r.Ahead > 0 && from < p.Offset {
			spans[i] = bounds.Span{ID: p.ID, From: from, To: p.Offset}
		}
	}
	skipped := finder.Skipped(ctx, slices.DeleteFunc(slices.Clone(spans), func(s bounds.Span) bool { return s.From == s.To }))
	leaders := finder.Shares(ctx, keys)
	for i := range rows {
		r := &rows[i]
		r.Ahead -= skipped[spans[i]]
		if led := leaders[share.Key{Group: r.ExactName(), Partition: p.ID}]; led != nil && r.State == api.ReaderUnfinished {
			p.live(r, led.Window, views[i])
		}
	}
}

// live uses the share group's state at the partition's leader, w, to find out whether the record is
// locked or waiting. Its state stays "unfinished" if w does not list all of its locks: the list has
// a limit.
func (p Place) live(r *api.RecordReader, w *Window, v *group.View) {
	if w == nil {
		r.State = api.ReaderWaiting
		return
	}
	// The record is finished at the leader, but leave r as it is: until that is stored, a new
	// leader would deliver the record again.
	if p.Offset < w.Start {
		return
	}
	listed := int64(0)
	for _, l := range w.Locks {
		if listed += int64(l.End - l.Offset); l.Offset <= p.Offset && p.Offset < l.End {
			r.State, r.Deliveries, r.Lock = api.ReaderLocked, l.Deliveries, l.record(v).Lock
			return
		}
	}
	if listed >= w.Locked || p.Offset >= w.End || len(w.Locks) > 0 && p.Offset < w.Locks[len(w.Locks)-1].Offset {
		r.State = api.ReaderWaiting
	}
}

// Skipped describes a record of a share group with these members, as it was before its skip.
func Skipped(place api.RecordPlace, before share.Before, members []api.GroupMember) *api.SkippedRecord {
	s := &api.SkippedRecord{RecordPlace: place, State: api.ReaderWaiting, Deliveries: before.Deliveries}
	if before.Due != 0 {
		s.State, s.Due = api.ReaderDelayed, new(dueTime(before.Due))
	} else if len(before.Member) > 0 {
		v := &group.View{Members: lists.Map(members, func(m api.GroupMember) group.MemberView { return group.MemberView(m) })}
		held := Oldest{Member: before.Member, Acquired: before.Acquired, Deadline: before.Deadline}
		s.State, s.Lock = api.ReaderLocked, held.record(v).Lock
	}
	return s
}
