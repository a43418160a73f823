package matrix

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"

	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/kafka"
	"chronik/internal/base/rangeread"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/admin"
	"chronik/internal/remote/undo"
)

// facts describe what users can see of a cluster, as in "topic orders": "2 partitions". They leave
// out what the nodes change by themselves: leaders, uploads, and records that a newer one replaces.
type facts map[string]string

func (f facts) note(value any, format string, args ...any) {
	f[fmt.Sprintf(format, args...)] = fmt.Sprint(value)
}

// has reports whether a text is part of a fact, written as "NAME: VALUE".
func (f facts) has(text string) bool {
	for name, value := range f {
		if strings.Contains(name+": "+value, text) {
			return true
		}
	}
	return false
}

// since returns the facts that have changed, as sorted lines.
func (f facts) since(before facts) (changes []string) {
	for name, value := range f {
		if old, ok := before[name]; !ok || old != value {
			changes = append(changes, name+": "+value)
		}
	}
	for name := range before {
		if _, ok := f[name]; !ok {
			changes = append(changes, name+" is gone")
		}
	}
	slices.Sort(changes)
	return changes
}

// state is an observation of a world.
type state struct {
	facts     facts
	logs      map[string]topicLog
	ofSubject map[*subject]facts // the part of facts that is not in the metadata
}

// observe updates w.state. It asks the nodes only about the given subjects.
func (w *world) observe(subjects ...*subject) {
	w.awaitMetadata()
	img := w.image()
	next := state{w.metadataFacts(img), map[string]topicLog{}, map[*subject]facts{}}
	maps.Copy(next.logs, w.state.logs)
	maps.Copy(next.ofSubject, w.state.ofSubject)
	for _, s := range subjects {
		f := facts{}
		next.ofSubject[s], next.logs[s.topic] = f, topicLog{}
		for topic := range img.Topics() {
			if topic.Name == s.topic || strings.Contains(topic.Name, s.name) {
				next.logs[topic.Name] = w.read(topic.Name)
				next.logs[topic.Name].describe(f, topic)
			}
		}
		for partition, offset := range w.offsets(s.group()) {
			f.note(offset, "offset %s %v", s.group(), partition)
		}
		if schemas.Exists(img) {
			w.describeSchemas(f, s.expand("{subject}"))
		}
	}
	for _, f := range next.ofSubject {
		maps.Copy(next.facts, f)
	}
	w.state = next
}

func (w *world) metadataFacts(img *metadata.Image) facts {
	f := settingFacts(img)
	for topic := range img.Topics() {
		isSubject := slices.ContainsFunc(w.subjects, func(s *subject) bool { return s.topic == topic.Name })
		if topic.Internal && !isSubject { // as in Kafka, even a search for a coordinator creates it
			continue
		}
		f.note(fmt.Sprint(topic.Partitions.Len(), " partitions"), "topic %s", topic.Name)
		for i := range int32(topic.Partitions.Len()) {
			f.note(len(topic.Partitions.At(i).Replicas), "replicas %s/%d", topic.Name, i)
		}
		for key, value := range topic.Config {
			f.note(value, "setting %s %s", topic.Name, key)
		}
		if linked := img.LinkedTopic(topic.ID); linked != nil {
			f.note(linked.State, "linked %s", topic.Name)
		}
	}
	for _, deleted := range undo.Restorable(img) {
		f.note("yes", "restorable %s", deleted.Name)
	}
	for e := range img.Erasures() {
		for _, topic := range e.Topics {
			f.note("yes", "erasure in %s", topic.Name)
		}
	}
	for link := range img.Links() {
		f.note(fmt.Sprint("paused ", link.Paused, ", topics ", link.Topics), "link %s", link.Name)
	}
	for rule := range img.ACLs().Rules() {
		f.note("exists", "acl %s %v", rule.Principal, rule)
	}
	for _, member := range img.ACLs().Members() {
		f.note("exists", "member %s of %s", member.Principal, member.Role)
	}
	for user := range img.ScramCredentials() {
		f.note("exists", "user %s %s", user.Name, user.Mechanism)
	}
	for entity, quotas := range img.Quotas().All() {
		f.note(quotas, "quota %v", entity)
	}
	return f
}

// settingFacts returns the settings of nodes, groups and other resources that are not topics.
func settingFacts(img *metadata.Image) facts {
	f := facts{}
	for group, p := range img.Pauses() { // without its times, which differ between the ways
		f.note(fmt.Sprintf("by %s, ends %t", p.By, !p.Until.IsZero()), "pause %s", group)
	}
	for resource := range img.ConfiguredResources() {
		if resource.Type == metadata.PauseResource {
			continue
		}
		for key, value := range img.Config(resource) {
			if key != config.AuditKey { // each check requests an audit
				f.note(value, "setting %s %s", resource.Name, key)
			}
		}
	}
	return f
}

// offsets returns the offsets of a group of any type.
func (w *world) offsets(group string) map[admin.Partition]int64 {
	if w.image().Topic(kafka.OffsetsTopic) == nil { // asking would create it
		return nil
	}
	ctx, cancel := context.WithTimeout(w.t.Context(), hang)
	defer cancel()
	progress, err := admin.Over(w.home.client).Progress(ctx, group)
	w.check(err)
	return progress.Offsets
}

func (w *world) describeSchemas(f facts, subject string) {
	for name, path := range map[string]string{"schemas": "/subjects/" + subject + "/versions", "compatibility": "/config/" + subject} {
		resp, err := w.exchange("GET", w.home.node.SchemasURL()+path, "")
		w.check(err)
		if resp.status != 404 {
			f.note(strings.TrimSpace(resp.body), "%s %s", name, subject)
		}
	}
}

// stored is a record in a log.
type stored struct {
	partition  int32
	offset     int64
	key, value string
	tombstone  bool
}

func (r stored) String() string { return fmt.Sprintf("%d@%d %q", r.partition, r.offset, r.key) }

// topicLog is all that a consumer can read of a topic.
type topicLog struct {
	exists       bool
	err          error
	compacted    bool
	starts, ends []int64
	records      []stored
}

// read returns the records of a topic, also those behind an open transaction.
func (w *world) read(name string) (log topicLog) {
	topic := w.image().Topic(name)
	if topic == nil {
		return log
	}
	settings, _ := w.home.node.Live.Load().ResolveTopic(topic.Config) // fails only for the keys of a later release
	log.exists, log.compacted = true, settings.CleanupPolicy.Compact
	for partition := range int32(topic.Partitions.Len()) {
		log.err = errors.Join(log.err, w.readPartition(&log, topic, partition))
	}
	return log
}

func (w *world) readPartition(log *topicLog, topic *metadata.Topic, partition int32) error {
	ctx, cancel := context.WithTimeout(w.t.Context(), hang)
	defer cancel()
	client := w.home.client
	leader := client.Broker(int(topic.Partitions.At(partition).Leader))
	log.starts, log.ends = append(log.starts, 0), append(log.ends, 0)
	start, end := &log.starts[partition], &log.ends[partition]

	list := kmsg.NewPtrListOffsetsRequest()
	list.Topics = []kmsg.ListOffsetsRequestTopic{{Topic: topic.Name, Partitions: []kmsg.ListOffsetsRequestTopicPartition{
		{Partition: partition, CurrentLeaderEpoch: -1, Timestamp: admin.Earliest},
	}}}
	listed, err := list.RequestWith(ctx, leader)
	if err != nil {
		return err
	}
	first := listed.Topics[0].Partitions[0]
	if first.ErrorCode != 0 {
		return admin.Err(first.ErrorCode, nil)
	}
	*start = first.Offset
	for next := *start; ; {
		at := rangeread.Position{Topic: topic.Name, ID: topic.ID, Partition: partition, Offset: kafka.Offset(next), MaxBytes: 1 << 20}
		results, err := rangeread.Request{From: []rangeread.Position{at}, Uncommitted: true, MaxBytes: at.MaxBytes}.Send(ctx, leader.Request)
		if err != nil {
			return err
		}
		opts := kgo.ProcessFetchPartitionOpts{Offset: next, IsolationLevel: kgo.ReadUncommitted(), Topic: topic.Name, Partition: partition}
		fetched, after := kgo.ProcessFetchPartition(opts, &results[0].FetchResponseTopicPartition, client.OptValue(kgo.WithDecompressor).(kgo.Decompressor), nil)
		for _, r := range fetched.Records {
			if string(r.Key) != abortedKey {
				log.records = append(log.records, stored{partition, r.Offset, string(r.Key), string(r.Value), r.Value == nil})
			}
		}
		*end = int64(results[0].End)
		switch {
		case fetched.Err != nil || after >= *end:
			return fetched.Err
		case after == next:
			return fmt.Errorf("no record arrives from offset %d on, and the log ends at %d", next, *end)
		}
		next = after
	}
}

// describe notes the offsets of a log, and the last value of each key.
func (log topicLog) describe(f facts, topic *metadata.Topic) {
	if log.err != nil {
		f.note(log.err, "unreadable %s", topic.Name)
	}
	if topic.Internal { // the nodes write to it
		return
	}
	for partition := range log.starts {
		f.note(log.starts[partition], "start %s/%d", topic.Name, partition)
		f.note(log.ends[partition], "end %s/%d", topic.Name, partition)
	}
	for _, r := range log.records {
		name := fmt.Sprintf("value %s/%d %s", topic.Name, r.partition, r.key)
		if f[name] = r.value; r.tombstone {
			delete(f, name)
		}
	}
}

// lacks returns those of the records that the log does not have. If compacted is set, it leaves out
// the records that compaction may remove.
func (log topicLog) lacks(records []stored, compacted bool) (lost []stored) {
	for _, r := range records {
		replaced := func(later stored) bool {
			return later.partition == r.partition && later.key == r.key && later.offset > r.offset
		}
		if slices.Contains(log.records, r) {
			continue
		}
		if !compacted || !r.tombstone && !slices.ContainsFunc(log.records, replaced) && !slices.ContainsFunc(records, replaced) {
			lost = append(lost, r)
		}
	}
	return lost
}
