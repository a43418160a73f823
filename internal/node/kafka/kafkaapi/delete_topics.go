package kafkaapi

import (
	"context"
	"encoding/json"
	"errors"
	"slices"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/controller/decide"
	"chronik/internal/cluster/metadata"
	v1 "chronik/internal/node/http/api"
	"chronik/internal/remote/undo"
)

// deleteTopics (key 20).
//
//	5   error messages, THROTTLING_QUOTA_EXCEEDED (KIP-599)
//	6   topic IDs
func (h *Handlers) deleteTopics(ctx context.Context, r *Request, req *kmsg.DeleteTopicsRequest, resp *kmsg.DeleteTopicsResponse) {
	ctx, cancel := h.within(ctx, req.TimeoutMillis)
	defer cancel()
	topics, checked := requestedDeletions(req), checkedDeletions(req)
	if checked != nil {
		topics = checked
	}
	if enabled := h.Config.Load().DeleteTopics; enabled && checked != nil {
		topics = h.resolveDeletions(ctx, &r.access, topics)
		h.checkDeletions(ctx, &r.access, topics)
	} else if enabled {
		for i := range topics {
			topics[i].purge = purges(req)
		}
		topics = h.resolveDeletions(ctx, &r.access, topics)
		h.chargeDeletions(r, topics)
		before := h.Store.Image()
		h.delete(ctx, topics, max(time.Duration(req.TimeoutMillis)*time.Millisecond, minWait))
		for i := range topics {
			if d := &topics[i]; d.valid && d.err == nil && h.Store.Image().Topic(*d.name) == nil {
				h.noteEffects(&r.access, d, before.TopicByID(d.id))
			}
		}
	} else {
		for i := range topics {
			topics[i].err = kafka.ErrTopicDeletionDisabled.With("delete.topic.enable is false on this broker")
			if r.Version < 3 {
				topics[i].err = kafka.ErrInvalidRequest.With("delete.topic.enable is false on this broker")
			}
		}
	}
	resp.Topics = make([]kmsg.DeleteTopicsResponseTopic, 0, len(topics))
	for i := range topics {
		t := kmsg.NewDeleteTopicsResponseTopic()
		t.Topic, t.TopicID = topics[i].name, topics[i].id
		t.ErrorCode, t.ErrorMessage = kafka.CodeOf(topics[i].err), adminMessage(topics[i].err)
		if t.Topic == nil && r.Version < 6 {
			t.Topic = kmsg.StringPtr("")
		}
		if v := &topics[i].result; v.RestorableUntil != nil || v.Notes != nil {
			t.UnknownTags.Set(resultTag, jsonOf(v))
		}
		resp.Topics = append(resp.Topics, t)
	}
}

// noteEffects adds what the deletion of a topic does to groups and to its table.
func (h *Handlers) noteEffects(a *access, d *deletion, topic *metadata.Topic) {
	visible := func(group string) bool { return a.may(acl.DescribeConfigs, acl.Group, group) }
	d.result.Notes = append(d.result.Notes, h.deletionNotes(*d.name, visible)...)
	if !d.purge {
		d.result.Notes = append(d.result.Notes, TableNotes(topic)...)
	}
}

// deletion is a requested topic and its result.
type deletion struct {
	name   *string
	id     kafka.TopicID
	err    error
	valid  bool
	purge  bool
	byName bool // the request has the topic's name, not its ID
	result v1.TopicDeletionView
}

func (d *deletion) find(img *metadata.Image) *metadata.Topic {
	switch {
	case d.name == nil && d.purge:
		return img.TopicOrRestorable(d.id)
	case d.name == nil:
		return img.TopicByID(d.id)
	case d.purge:
		topic, _ := undo.Purged(img, *d.name) // deletion.ambiguous reports this error instead
		return topic
	}
	return img.Topic(*d.name)
}

// ambiguous returns an error if a purge gives a name that has belonged to several topics.
func (d *deletion) ambiguous(img *metadata.Image) (err error) {
	if d.purge && d.name != nil {
		_, err = undo.Purged(img, *d.name)
	}
	return err
}

// resolve sets the topic that the request has asked for.
func (d *deletion) resolve(img *metadata.Image, topic *metadata.Topic) {
	d.byName = d.name != nil && *d.name == topic.Name
	d.name, d.id, d.valid = &topic.Name, topic.ID, d.err == nil
	if !d.byName && img.Dropped(topic.ID).CutOff { // the name would say that the topic itself is deleted
		d.name = new(topic.ID.String())
	}
}

// missing returns the error for a topic that does not exist. staleErr is the reason why the
// metadata may be stale.
func (d *deletion) missing(staleErr error) error {
	switch {
	case staleErr != nil:
		return staleErr
	case d.name != nil:
		return kafka.ErrUnknownTopicOrPartition.With("unknown topic %s", *d.name)
	}
	return kafka.ErrUnknownTopicID.With("unknown topic ID %s", d.id)
}

// requestedDeletions returns the topics of a request. An encoded request has either Topics or,
// before version 6, TopicNames. A request from inside the node is not encoded, and may have the
// same topics in both.
func requestedDeletions(req *kmsg.DeleteTopicsRequest) []deletion {
	var topics []deletion
	if len(req.Topics) == 0 {
		for i := range req.TopicNames {
			topics = append(topics, deletion{name: &req.TopicNames[i]})
		}
	}
	for i := range req.Topics {
		topics = append(topics, deletion{name: req.Topics[i].Topic, id: req.Topics[i].TopicID})
	}
	return topics
}

// resolveDeletions looks up names and IDs. Duplicates are reported once, with an error.
//
// A topic that the client may not describe gets the same answer whether or not it exists.
func (h *Handlers) resolveDeletions(ctx context.Context, a *access, topics []deletion) []deletion {
	img := h.Store.Image()
	var barrier barrierOnce
	all := a.mayCluster(acl.Delete)
	visible := func(name string) bool { return all || a.may(acl.Describe, acl.Topic, name) }
	missing := func(d deletion) bool { return d.find(img) == nil && (d.name == nil || visible(*d.name)) }
	// The topic may have been created through another node. A purge also needs the current list of
	// restorable topics.
	if slices.ContainsFunc(topics, func(d deletion) bool { return d.purge || missing(d) }) {
		_ = barrier.wait(ctx, h)
		img = h.Store.Image()
	}
	names, ids := map[string]int{}, map[kafka.TopicID]int{}
	for i := range topics {
		switch d := &topics[i]; {
		case d.name != nil && d.id.IsZero():
			names[*d.name]++
		case d.name == nil && !d.id.IsZero():
			ids[d.id]++
		}
	}
	both := map[kafka.TopicID]bool{} // requested by name and by ID: not deleted, and reported by name only, as in Kafka
	for name, n := range names {
		if topic := img.Topic(name); n == 1 && topic != nil && ids[topic.ID] > 0 && visible(name) {
			both[topic.ID] = true
		}
	}
	var out []deletion
	for _, d := range topics {
		switch {
		case d.name == nil && d.id.IsZero():
			d.err = kafka.ErrInvalidRequest.With("a topic has neither name nor ID")
		case d.name != nil && !d.id.IsZero():
			d.err = kafka.ErrInvalidRequest.With("topic %s has both a name and an ID; send one of them", *d.name)
		case d.name != nil && names[*d.name] != 1:
			if names[*d.name] == 0 {
				continue // this topic already has its entry in the response
			}
			d.err = kafka.ErrInvalidRequest.With("duplicate topic %s (%d times)", *d.name, names[*d.name])
			names[*d.name] = 0
		case d.name == nil && ids[d.id] != 1:
			if ids[d.id] == 0 {
				continue
			}
			d.err = kafka.ErrInvalidRequest.With("duplicate topic ID %s (%d times)", d.id, ids[d.id])
			ids[d.id] = 0
		default:
			topic := d.find(img)
			switch {
			case d.name != nil && (topic == nil || topic.Name == *d.name) && !visible(*d.name): // if the names differ, the client has given a topic ID as the name
				d.err = a.refusal(acl.Describe, acl.Topic, *d.name)
			case topic == nil:
				d.err = d.missing(barrier.err)
			case both[topic.ID] && d.name == nil:
				continue
			case both[topic.ID]:
				d.id = topic.ID
				d.err = kafka.ErrInvalidRequest.With("topic %s is requested by name and by ID", topic.Name)
			case !all && !a.may(acl.Delete, acl.Topic, topic.Name):
				if visible(topic.Name) {
					d.name = &topic.Name
				}
				d.err = kafka.ErrTopicAuthorizationFailed.With("%s lacks the permission DELETE on the topic", a.principal)
			default:
				d.err = d.ambiguous(img)
				d.resolve(img, topic)
			}
		}
		out = append(out, d)
	}
	return out
}

// chargeDeletions charges the client for the partitions of the topics.
func (h *Handlers) chargeDeletions(r *Request, topics []deletion) {
	img := h.Store.Image()
	for i := range topics {
		d := &topics[i]
		if topic := img.TopicByID(d.id); d.valid && topic != nil {
			d.err = r.mutate(topic.Partitions.Len())
			d.valid = d.err == nil
		}
	}
}

// refreshDeletions waits for the current metadata, and fails the deletions if ctx ends first. Stale
// metadata may lack backup.keep.ms, and a topic would then be deleted for good.
func (h *Handlers) refreshDeletions(ctx context.Context, topics []deletion) {
	refresh := sync.OnceValue(func() error { return metadata.Repeat(ctx, h.Clock, func() error { return h.Store.Barrier(ctx) }) })
	for i := range topics {
		if d := &topics[i]; d.valid {
			d.err = h.clientError("delete topic "+*d.name, refresh())
			d.valid = d.err == nil
		}
	}
}

func (h *Handlers) delete(ctx context.Context, topics []deletion, timeout time.Duration) {
	h.refreshDeletions(ctx, topics)
	concurrently(len(topics), func(i int) {
		d, img := &topics[i], h.Store.Image()
		var err error
		switch topic := img.TopicByID(d.id); {
		case !d.valid:
			return
		case d.purge:
			d.result.Notes, err = h.purge(ctx, d)
		case topic != nil && img.Keeps(topic) && img.Follows() == "":
			d.result, err = h.deleteKeeping(ctx, topic, timeout)
		default:
			d.result, err = h.deleteUnkept(ctx, d.id, timeout)
		}
		d.err = h.clientError("delete topic "+*d.name, err)
	})
	h.savePurges(ctx, topics)
	if err := h.waitApplied(ctx); err != nil {
		h.Logger.Warn("deleted topics not removed yet", "error", err)
	}
}

// deleteOne deletes a topic. If the outcome is unknown, it retries until ctx ends; an unknown topic
// ID then means success.
func (h *Handlers) deleteOne(ctx context.Context, id kafka.TopicID) error {
	tries := 0
	return metadata.Repeat(ctx, h.Clock, func() error {
		err := h.Store.DeleteTopic(ctx, id)
		if tries++; tries > 1 && errors.Is(err, kafka.ErrUnknownTopicID) {
			return nil
		}
		return err
	})
}

// checkTag is chronik's own tagged field for a dry run of DeleteTopics, which Kafka lacks. It has
// the IDs of the topics. The request's list of topics stays empty, so an earlier release that
// ignores the tag deletes nothing.
const checkTag = 10_001

// CheckDeletions returns a dry-run request. Its response has the result that deleting each topic
// would have. An earlier release responds with no topics.
func CheckDeletions(ids []kafka.TopicID) *kmsg.DeleteTopicsRequest {
	var value []byte
	for _, id := range ids {
		value = append(value, id[:]...)
	}
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.UnknownTags.Set(checkTag, value)
	return req
}

// checkNamesTag is like checkTag, and has a namedDeletions as JSON.
const checkNamesTag = 10_002

type namedDeletions struct {
	Names []string `json:"names"`
	Purge bool     `json:"purge"`
}

// CheckNamedDeletions is like [CheckDeletions], for names. It can also check a purge.
func CheckNamedDeletions(names []string, purge bool) *kmsg.DeleteTopicsRequest {
	req := kmsg.NewPtrDeleteTopicsRequest()
	req.UnknownTags.Set(checkNamesTag, jsonOf(namedDeletions{names, purge}))
	return req
}

// checkedDeletions returns the topics in a dry-run request; nil for an ordinary DeleteTopics
// request.
func checkedDeletions(req *kmsg.DeleteTopicsRequest) (topics []deletion) {
	value, _ := tagged(&req.UnknownTags, checkTag)
	for id := range slices.Chunk(value, len(kafka.TopicID{})) {
		if len(id) == len(kafka.TopicID{}) {
			topics = append(topics, deletion{id: kafka.TopicID(id)})
		}
	}
	var named namedDeletions
	if value, ok := tagged(&req.UnknownTags, checkNamesTag); ok && json.Unmarshal(value, &named) == nil {
		for _, name := range named.Names {
			topics = append(topics, deletion{name: &name, purge: named.Purge})
		}
	}
	return topics
}

// checkDeletions is the dry run of [Handlers.delete].
func (h *Handlers) checkDeletions(ctx context.Context, a *access, topics []deletion) {
	h.refreshDeletions(ctx, topics)
	probe := sync.OnceValue(func() error { return h.CheckBucket(ctx) })
	for i := range topics {
		d, img := &topics[i], h.Store.Image()
		if !d.valid {
			continue
		}
		topic := img.TopicByID(d.id) // nil for the purge of a deleted topic
		var err error
		if topic != nil || !d.purge {
			err = refusedDeletion(img, d.id)
		}
		if err == nil && !d.purge && savedBeforeDeletion(img, topic) {
			err = probe()
		}
		if d.err = h.clientError("delete topic "+*d.name, err); err != nil {
			continue
		}
		if d.purge {
			d.result.Notes = h.purgeCopies(ctx, purgedWith(img, img.TopicOrRestorable(d.id), d.byName), true)
		} else {
			d.result = undoOf(img, topic, wall.Now(h.Clock))
		}
		if topic != nil {
			h.noteEffects(a, d, topic)
		}
	}
}

// savedBeforeDeletion reports whether a deletion of the topic, unless it is a purge, must first
// write to the bucket.
func savedBeforeDeletion(img *metadata.Image, topic *metadata.Topic) bool {
	return img.Keeps(topic) && img.Follows() == "" && !topic.Loading()
}

// refusedDeletion returns why the controller would not delete a topic, or nil.
func refusedDeletion(img *metadata.Image, id kafka.TopicID) error {
	if followed := img.Follows(); followed != "" {
		return kafka.ErrPolicyViolation.With("this cluster follows cluster %s: delete the topic there", followed)
	}
	_, err := decide.State{Image: img}.Decide(decide.DeleteTopic{ID: id})
	return err
}
