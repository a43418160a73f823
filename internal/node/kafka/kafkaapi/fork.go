package kafkaapi

import (
	"context"
	"maps"
	"math"
	"slices"
	"strings"
	"sync"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	v1 "chronik/internal/node/http/api"
	"chronik/internal/remote/undo"
)

// CreateTopics with these keys in a topic's configuration creates a fork: a topic that begins with
// the records of another topic. The keys are not stored. Without ForkAtKey, the fork has all
// records up to now.
const (
	ForkOfKey = "fork.of" // the name of the topic to fork
	ForkAtKey = "fork.at" // the fork has the records before this time; see api.ParseTime
)

// clockDifferenceMax is how far the clock of a client may be ahead.
const clockDifferenceMax = time.Minute

// fork describes a new topic that begins with the records of another topic: which one, and up to
// which time.
type fork struct {
	source   *metadata.Topic
	before   int64                 // the fork gets the records before this time, in milliseconds since 1970
	origin   *undo.Origin          // nil unless the topic is restored
	restored *v1.RestoredTopicView // the result of a restore
	access   *access               // of the client that restores the topic
	notes    ForkNotes             // the result of a fork
}

// ForkNotes are warnings about a new fork; see [ResultOf].
type ForkNotes []string

// tagResult adds what [ResultOf] returns to the response for the new topic.
func (f *fork) tagResult(tags *kmsg.Tags) {
	switch {
	case f.restored != nil:
		tags.Set(resultTag, jsonOf(f.restored))
	case f.notes != nil:
		tags.Set(resultTag, jsonOf(f.notes))
	}
}

// forkOf rewrites a request for a fork into a request for a topic configured like the source, and
// returns the fork; nil for any other request. A fork has unlimited retention unless the request
// sets one, because its records may already be older than the source's retention.
func (h *Handlers) forkOf(img *metadata.Image, r *Request, t *kmsg.CreateTopicsRequestTopic) (*fork, error) {
	given := map[string]*string{}
	for _, c := range t.Configs {
		given[c.Name] = c.Value
	}
	name, at := given[ForkOfKey], given[ForkAtKey]
	switch {
	case given[RestoreOfKey] != nil || given[RestoreAtKey] != nil || given[undo.AcceptLossKey] != nil:
		return h.restoreOf(img, r, t, given)
	case name == nil && at == nil:
		return nil, nil
	case name == nil:
		return nil, kafka.ErrInvalidConfig.With("topic %s: %s needs %s", t.Topic, ForkAtKey, ForkOfKey)
	}
	if err := r.access.check(acl.Read, acl.Topic, *name); err != nil {
		return nil, err
	}
	f := &fork{source: img.Topic(*name)}
	switch {
	// A fork on a standby would write to the followed cluster's directory in the bucket.
	case img.Follows() != "":
		return nil, kafka.ErrPolicyViolation.With("this cluster follows cluster %s: fork topics there", img.Follows())
	case f.source == nil:
		return nil, kafka.ErrUnknownTopicOrPartition.With("unknown topic %s", *name)
	case f.source.Internal:
		return nil, kafka.ErrInvalidTopic.With("topic %s is internal and cannot be forked", *name)
	case h.Bucket == nil || !f.source.Tiered():
		return nil, kafka.ErrInvalidRequest.With("the records of topic %s are not in a bucket, so no other topic can share them; set its key %s=true",
			*name, metadata.RemoteStorageKey)
	}
	if v := given[metadata.RemoteStorageKey]; v != nil && !strings.EqualFold(strings.TrimSpace(*v), "true") {
		return nil, kafka.ErrInvalidConfig.With("topic %s: a fork has its records in the bucket, so %s must be true", t.Topic, metadata.RemoteStorageKey)
	}
	var err error
	if f.before, err = h.forkTime(t.Topic, ForkAtKey, at); err != nil {
		return nil, err
	}
	return f, inherit(t, f.source, given, false)
}

// forkTime parses the time in a configuration value, which may be nil.
func (h *Handlers) forkTime(topic, key string, at *string) (int64, error) {
	if at == nil {
		return math.MaxInt64, nil
	}
	now := h.Clock.Now()
	before, err := v1.ParseTime(*at, now)
	if err != nil {
		err = kafka.ErrInvalidConfig.With("topic %s: %s %q is not a time: %v", topic, key, *at, err)
	} else if before > now.Add(clockDifferenceMax).UnixMilli() {
		err = kafka.ErrInvalidRequest.With("topic %s: %s is in the future: it is %s now; leave it out to get all records up to now",
			topic, key, now.UTC().Format(time.RFC3339))
	}
	return before, err
}

// inherit copies the source's partition count into a request for a fork, and the configuration keys
// that the request does not give. Unless whole is set, retention is unlimited by default instead,
// and the key chronik.table is not copied.
func inherit(t *kmsg.CreateTopicsRequestTopic, source *metadata.Topic, given map[string]*string, whole bool) error {
	if t.NumPartitions != -1 && int(t.NumPartitions) != source.Partitions.Len() {
		return kafka.ErrInvalidPartitions.With("a fork has as many partitions as its source: topic %s has %d, not %d",
			source.Name, source.Partitions.Len(), t.NumPartitions)
	}
	values := map[string]string{}
	if maps.Copy(values, source.Config); !whole {
		values["retention.ms"], values["retention.bytes"] = "-1", "-1"
		// Do not inherit the Iceberg table: it would hold a second copy of all records, and outlive
		// the fork.
		delete(values, "chronik.table")
		delete(values, config.TableLatestKey)
	}
	// Do not inherit replication throttles, which name specific brokers.
	maps.DeleteFunc(values, func(key, _ string) bool { return strings.HasSuffix(key, ".throttled.replicas") })
	t.Configs = slices.DeleteFunc(t.Configs, func(c kmsg.CreateTopicsRequestTopicConfig) bool {
		return slices.Contains([]string{ForkOfKey, ForkAtKey, RestoreOfKey, RestoreAtKey, undo.AcceptLossKey}, c.Name)
	})
	for _, key := range slices.Sorted(maps.Keys(values)) {
		if _, set := given[key]; !set {
			t.Configs = append(t.Configs, kmsg.CreateTopicsRequestTopicConfig{Name: key, Value: new(values[key])})
		}
	}
	if len(t.ReplicaAssignment) == 0 {
		t.NumPartitions = int32(source.Partitions.Len())
	}
	return nil
}

// createForks creates the topics of a request that includes forks: ordinary topics together, and
// forks one after another. forks[i] describes the fork of command i, and is nil for an ordinary
// topic.
func (h *Handlers) createForks(ctx context.Context, commands []metadata.CreateTopic, forks []*fork, validateOnly bool) []metadata.CreateTopicResult {
	results := make([]metadata.CreateTopicResult, len(commands))
	var plain []metadata.CreateTopic
	var slots []int
	probe := sync.OnceValue(func() error { return h.CheckBucket(ctx) })
	for i, f := range forks {
		if f != nil {
			if results[i].Err = h.Bucket.Tier.MayFork(); results[i].Err == nil {
				results[i].Err = probe() // without a bucket, the real run would only time out
			}
		}
		switch {
		case results[i].Err != nil:
		case f != nil && !validateOnly:
			results[i] = h.createFork(ctx, commands[i], f)
		case f != nil:
			if results[i].Err = h.previewFork(ctx, &commands[i], f); results[i].Err != nil {
				continue
			}
			fallthrough
		default:
			plain, slots = append(plain, commands[i]), append(slots, i)
		}
	}
	if len(plain) > 0 {
		for n, result := range metadata.CreateAll(ctx, h.Store, h.Clock, plain, validateOnly) {
			results[slots[n]] = result
		}
	}
	return results
}

func (h *Handlers) createFork(ctx context.Context, cmd metadata.CreateTopic, f *fork) metadata.CreateTopicResult {
	if f.origin == nil {
		result, notes := h.Bucket.Undo.Fork(ctx, f.source, f.before, cmd)
		f.notes = notes
		return result
	}
	result, plan := h.Bucket.Undo.Restore(ctx, *f.origin, cmd)
	if plan != nil {
		f.restored = h.restoredView(ctx, &cmd, f, plan)
	}
	return result
}

// previewFork is the dry run of createFork, up to the controller's check of cmd.
func (h *Handlers) previewFork(ctx context.Context, cmd *metadata.CreateTopic, f *fork) (err error) {
	if f.origin == nil {
		f.notes, err = h.Bucket.Undo.PreviewFork(ctx, f.source, f.before)
		return err
	}
	plan, err := h.Bucket.Undo.Preview(ctx, *f.origin, cmd)
	if err == nil {
		f.restored = h.restoredView(ctx, cmd, f, plan)
	}
	return err
}
