package retention

import (
	"cmp"
	"context"
	"encoding/json"
	"errors"
	"fmt"
	"maps"
	"math"
	"slices"
	"strings"
	"time"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/base/wall"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/storage/reclaim"
)

// Change has a topic's retention settings before and after a change. After is nil if the topic, or
// the records that Ends selects, are deleted.
type Change struct {
	Before, After Keeping
	Ends          admin.Ends
}

// countMax limits how long an unresponsive leader delays a change, which may be needed to free a
// full disk.
const countMax = 3 * time.Second

// partition has the offsets and size of a log, as its leader reports them.
type partition struct {
	start, end int64
	until      int64 // the offset from Change.Ends
	young      int64 // the first offset whose record the new retention.ms would keep
	held       int64 // the first offset that a share group protects from deletion, or end
	onDisk     int64 // the first offset that is not only in the bucket
	bytes      int64 // size of one replica, including its part in the bucket; -1 if unknown
	local      int64 // size of the leader's files; 0 if unknown
	err        error // why the offsets are unknown

	replicas []int32          // those that are not offline
	inBucket bool             // it has tiered records, or uploads them before it deletes any
	notes    []string         // see api.Loss.Notes
	clock    string           // why records are younger than they seem; "" if they are not
	relief   reclaim.Forecast // of the replica that is worst off

	// The fields below are set only if the change affects compaction.
	overdue     bool  // a record is older than the new max.compaction.lag.ms
	compactable int64 // the first offset that compaction must leave alone
	removable   removable
}

// Count returns how many records and bytes each change would delete now. It does not fill in the
// reasons.
func Count(ctx context.Context, c admin.Client, changes map[string]Change, now time.Time) map[string]api.Loss {
	losses := map[string]api.Loss{}
	if len(changes) == 0 { // an empty list of names would request all topics
		return losses
	}
	ctx, cancel := context.WithTimeout(ctx, countMax)
	defer cancel()
	leaders, err := findLeaders(ctx, c, changes)
	var calls contain.Group
	for _, l := range leaders {
		calls.Go(func() { l.describe(ctx, now) })
	}
	calls.Wait()
	all := map[admin.Partition]*partition{}
	for _, l := range leaders {
		maps.Copy(all, l.partitions)
	}
	measureFreed(ctx, c, changes, all)
	when := freedWhen(ctx, c, changes, all)
	for name, p := range all {
		loss := changes[name.Topic].in(p)
		loss.FreedBytes, loss.StuckBytes = p.relief.Freed, p.relief.Stuck
		if loss.FreedBytes > 0 {
			loss.FreedWhen = when
		}
		losses[name.Topic] = losses[name.Topic].Add(loss)
	}
	for topic := range changes {
		if _, found := losses[topic]; !found {
			losses[topic] = api.Loss{Unknown: cmp.Or(err, errors.New("the user cannot describe the topic")).Error()}
		}
	}
	return losses
}

// in returns the records and bytes that the change would delete in a partition.
func (c Change) in(p *partition) api.Loss {
	if p.err != nil {
		return api.Loss{Unknown: p.err.Error()}
	}
	all := p.end - p.start
	l := api.Loss{Of: all}
	if c.After == nil {
		l.Records = all
		if p.until != admin.Latest {
			l.Records = min(max(0, p.until-p.start), all)
		}
	}
	if c.After.has("delete") {
		byTime := min(p.young, p.held) - p.start
		l.Records = byTime
		switch limit := c.After.limit("retention.bytes"); {
		case p.bytes > limit:
			l.Records = max(l.Records, int64(math.Ceil(float64(all)*float64(p.bytes-limit)/float64(p.bytes))))
		case p.bytes < 0 && limit < math.MaxInt64 && (limit < c.Before.limit("retention.bytes") || !c.Before.has("delete")):
			l.Records, l.AtMost = all, l.Records < all
		}
		deciding := "retention.ms"
		if l.Records > byTime {
			deciding = "retention.bytes"
		}
		inObjects := p.inBucket && c.After.tiered() // the bucket loses only whole objects
		l.Later = l.Records > 0 && (!c.appliesNow(deciding) || inObjects)
		l.AtMost = l.AtMost || l.Later || (l.Records > 0 && !c.setsLower(deciding))
	}
	if c.Before.has("compact") && 0 < l.Records && l.Records < all { // the oldest offsets have the most gaps
		l.AtMost = true
	}
	if c.After != nil && c.Before.tiered() && !c.After.tiered() {
		l.Records = max(l.Records, p.onDisk-p.start)
		l.Later = l.Later && p.onDisk == p.start // what is only in the bucket goes at once
	}
	if c.After.has("delete") {
		l.Held = max(0, p.young-p.start-l.Records)
	}
	if free := p.held - p.start; p.removable.now > 0 && l.Records < free { // retention may delete the same records
		l.Records = min(l.Records+p.removable.now, free)
		l.AtMost = true
	}
	l.Held = min(l.Held+p.removable.held, all-l.Records)
	if l.Records > 0 {
		l.Unfinished, l.Notes = max(p.start+l.Records-p.held, 0), p.notes
		if l.Bytes = int64(float64(p.bytes) * float64(l.Records) / float64(all)); p.bytes < 0 {
			l.Bytes = -1
		}
	}
	if p.clock != "" && p.young < p.end && c.After.expires() {
		l.Notes = lists.Set(l.Notes, []string{p.clock})
	}
	return l
}

// expires reports whether records are deleted for their age.
func (k Keeping) expires() bool { return k.has("delete") && k.limit("retention.ms") < math.MaxInt64 }

// appliesNow reports whether a limit deletes at once, within a segment. One that is in force
// already does so if the other is set lower.
func (c Change) appliesNow(key string) bool {
	if c.Before.has("delete") && !c.Before.lowers(c.After, key) {
		return slices.ContainsFunc(config.LimitKeys[:], c.setsLower)
	}
	return c.setsLower(key)
}

// setsLower reports whether a limit falls, and not because an override is gone.
func (c Change) setsLower(key string) bool {
	return c.Before.lowers(c.After, key) && c.After[key+sourceSuffix] <= c.Before[key+sourceSuffix]
}

// leader is a node, with the affected partitions that it leads.
type leader struct {
	client     admin.Client // sends its requests to this leader
	node       kafka.BrokerID
	changes    map[string]Change
	indexes    map[string][]int32
	partitions map[admin.Partition]*partition
	foresight  kafkaapi.Foresight // the zero value if it runs an earlier release
}

func findLeaders(ctx context.Context, c admin.Client, changes map[string]Change) (map[int32]*leader, error) {
	req := kmsg.NewPtrMetadataRequest()
	for _, name := range slices.Sorted(maps.Keys(changes)) {
		req.Topics = append(req.Topics, kmsg.MetadataRequestTopic{Topic: &name})
	}
	resp, err := req.RequestWith(ctx, c)
	if err != nil {
		return nil, err
	}
	leaders := map[int32]*leader{}
	for _, t := range resp.Topics {
		for _, p := range t.Partitions {
			until, selected := changes[*t.Topic].Ends.Of(p.Partition)
			if !selected {
				continue
			}
			l := leaders[p.Leader]
			if l == nil {
				l = &leader{
					client: c.On(kafka.BrokerID(p.Leader)), node: kafka.BrokerID(p.Leader), changes: changes,
					indexes: map[string][]int32{}, partitions: map[admin.Partition]*partition{},
				}
				leaders[p.Leader] = l
			}
			l.indexes[*t.Topic] = append(l.indexes[*t.Topic], p.Partition)
			online := slices.DeleteFunc(p.Replicas, func(id int32) bool {
				return slices.Contains(p.OfflineReplicas, id)
			})
			l.partitions[admin.Partition{Topic: *t.Topic, Index: p.Partition}] =
				&partition{until: until, bytes: -1, replicas: online}
		}
	}
	return leaders, nil
}

func (l *leader) describe(ctx context.Context, now time.Time) {
	// Ask for the end before searching by time. If the search then finds no record, all below this
	// end are too old.
	l.list(ctx, false, func(Change) int64 { return admin.Earliest }, func(p *partition, o int64) { p.start = o })
	l.list(ctx, false, func(Change) int64 { return admin.Latest }, func(p *partition, o int64) { p.end, p.onDisk = max(o, p.start), o })
	l.list(ctx, true, func(Change) int64 { return admin.Latest }, func(p *partition, o int64) { p.held = min(max(o, p.start), p.end) })
	if !l.foresight.Now.IsZero() {
		now = l.foresight.Now
	}
	for name, p := range l.partitions {
		p.notes, p.clock = l.foresight.Notes[name.Topic], l.foresight.Clock
	}
	l.listYounger(ctx, now, "retention.ms", func(p *partition, o int64) { p.young = o })
	l.findFuture(ctx, now)
	l.skipCompactedStart(ctx)
	if l.node != kafka.NoLeader {
		l.measure(ctx)
		l.measureTiered(ctx)
		l.measureCompaction(ctx, now)
	}
}

// findFuture notes the logs whose first record has a timestamp in the future. That remains after a
// clock that was ahead has been corrected, and holds up retention by time.
func (l *leader) findFuture(ctx context.Context, now time.Time) {
	keepsAll := func(p *partition) bool { return p.young == p.start && p.start < p.end }
	if !slices.ContainsFunc(slices.Collect(maps.Values(l.partitions)), keepsAll) {
		return
	}
	future := now.Add(wall.StepMin).UnixMilli()
	l.list(ctx, false, func(c Change) int64 {
		if c.After.expires() {
			return future
		}
		return admin.Latest
	}, func(p *partition, first int64) {
		if first == p.start && keepsAll(p) {
			p.clock = cmp.Or(p.clock, "the oldest record has a timestamp in the future, because a clock was wrong: "+
				"its age counts from then")
		}
	})
}

// skipCompactedStart finds the compacted logs whose first record is young. The offsets before it
// have no records left, so retention deletes nothing.
func (l *leader) skipCompactedStart(ctx context.Context) {
	l.list(ctx, false, func(c Change) int64 {
		if c.Before.has("compact") {
			return 0 // the time of the first record, or earlier
		}
		return admin.Earliest
	}, func(p *partition, first int64) {
		if first >= p.young {
			p.young = p.start
		}
	})
}

// listYounger calls found with each partition's first offset whose record is younger than the new
// value of a key, or with its end.
func (l *leader) listYounger(ctx context.Context, now time.Time, key string, found func(*partition, int64)) {
	l.list(ctx, false, func(c Change) int64 {
		switch millis := c.After.limit(key); {
		case millis == 0:
			return admin.Latest
		case millis < now.UnixMilli():
			return now.UnixMilli() - millis
		}
		return admin.Earliest
	}, func(p *partition, o int64) {
		if o < 0 {
			o = p.end
		}
		found(p, min(max(o, p.start), p.end))
	})
}

// list sends ListOffsets with the timestamp that at returns for each topic. It calls found with
// each partition's offset, and sets the error of the partitions that fail. For belowHolds, see
// [kafkaapi.BelowHolds].
func (l *leader) list(ctx context.Context, belowHolds bool, at func(Change) int64, found func(*partition, int64)) {
	req := kmsg.NewPtrListOffsetsRequest()
	if belowHolds {
		kafkaapi.BelowHolds(req)
	}
	for topic, indexes := range l.indexes {
		t := kmsg.ListOffsetsRequestTopic{Topic: topic}
		for _, index := range indexes {
			p := kmsg.NewListOffsetsRequestTopicPartition()
			p.Partition, p.Timestamp = index, at(l.changes[topic])
			t.Partitions = append(t.Partitions, p)
		}
		req.Topics = append(req.Topics, t)
	}
	resp, err := kmsg.Response(nil), errors.New("a partition has no leader")
	if l.node != kafka.NoLeader {
		resp, err = l.client.Request(ctx, req)
	}
	if err != nil {
		for _, p := range l.partitions {
			p.err = cmp.Or(p.err, err)
		}
		return
	}
	listed := resp.(*kmsg.ListOffsetsResponse)
	if belowHolds {
		l.foresight = kafkaapi.Foreseen[kafkaapi.Foresight](&listed.UnknownTags)
	}
	for _, t := range listed.Topics {
		for _, got := range t.Partitions {
			switch p := l.partitions[admin.Partition{Topic: t.Topic, Index: got.Partition}]; {
			case p == nil:
			case got.ErrorCode != 0:
				p.err = fmt.Errorf("%s/%d: %w", t.Topic, got.Partition, kafka.ByCode(got.ErrorCode))
			default:
				found(p, got.Offset)
			}
		}
	}
}

// measure fills in the partitions' sizes on disk, if the user may describe the cluster.
func (l *leader) measure(ctx context.Context) {
	req := kmsg.NewPtrDescribeLogDirsRequest()
	for topic, indexes := range l.indexes {
		req.Topics = append(req.Topics, kmsg.DescribeLogDirsRequestTopic{Topic: topic, Partitions: indexes})
	}
	starts := kafkaapi.Starts{} // the sizes include deleted records that await a rewrite
	for name, p := range l.partitions {
		if p.start > 0 {
			propose(starts, name, p.start)
		}
	}
	starts.AddTo(req)
	resp, err := l.client.Request(ctx, req)
	if err != nil {
		return
	}
	deleted := kafkaapi.Foreseen[kafkaapi.Reliefs](&resp.(*kmsg.DescribeLogDirsResponse).UnknownTags)
	for _, dir := range resp.(*kmsg.DescribeLogDirsResponse).Dirs {
		for _, t := range dir.Topics {
			for _, got := range t.Partitions {
				p := l.partitions[admin.Partition{Topic: t.Topic, Index: got.Partition}]
				if p == nil {
					continue
				}
				if p.local = got.Size; !l.changes[t.Topic].Before.tiered() { // the disk has only a part of a tiered log
					head := deleted[t.Topic][got.Partition]
					p.bytes = max(got.Size-head.Freed-head.Stuck, 0)
				}
			}
		}
	}
}

// measureTiered sets the sizes of the logs whose oldest records are only in the bucket.
func (l *leader) measureTiered(ctx context.Context) {
	tiered := slices.DeleteFunc(slices.Collect(maps.Keys(l.indexes)), func(topic string) bool { return !l.changes[topic].Before.tiered() })
	described, err := l.client.Configs(ctx, admin.Topic, tiered, kafkaapi.TierStatusKey)
	if err != nil {
		return
	}
	for _, r := range described {
		var status kafkaapi.TierStatus
		if json.Unmarshal([]byte(r.Value(kafkaapi.TierStatusKey)), &status) != nil {
			continue
		}
		for _, d := range status.Partitions {
			if p := l.partitions[admin.Partition{Topic: r.Name, Index: d.Partition}]; p != nil {
				p.bytes, p.onDisk = d.BucketBytes+d.WaitingBytes, min(int64(d.LocalStart), p.end)
				p.inBucket = d.BucketBytes > 0 || slices.Contains(l.foresight.Uploading, r.Name)
			}
		}
	}
}

func (k Keeping) tiered() bool { return isTrue(k[metadata.RemoteStorageKey]) }

// Preview returns the records that would be deleted by setting a topic's keys to values; a nil
// value removes its key. The result is nil if the change deletes nothing.
func Preview(ctx context.Context, c admin.Client, topic string, values map[string]*string, now time.Time) *api.Loss {
	if !slices.ContainsFunc(slices.Collect(maps.Keys(values)), previewed) {
		return nil
	}
	described, err := c.Config(ctx, admin.Topic, topic)
	if errors.Is(err, kafka.ErrUnknownTopicOrPartition) { // the change will be refused
		return nil
	} else if err != nil {
		return &api.Loss{Unknown: err.Error()}
	}
	own, synonyms := described.From(config.FromTopic), described.Synonyms(Keys...)
	after := admin.Applied(own, values)
	change := Change{Before: Of(synonyms, own, nil), After: Of(synonyms, after, nil)}
	var loss api.Loss
	if change.MayDelete() {
		loss = Count(ctx, c, map[string]Change{topic: change}, now)[topic]
	}
	loss.Reasons = change.Reasons(loss)
	const key = metadata.TopicBackupKey
	if inBucket := BackupLosses(key, own[key], after[key]); inBucket != nil && !change.After.tiered() && mayBackUp(ctx, c) {
		loss.Reasons = append(loss.Reasons, inBucket...)
		loss.Backup = true
	}
	if len(loss.Reasons) == 0 {
		return nil
	}
	return &loss
}

// previewed reports whether a change of a topic key can delete something.
func previewed(key string) bool { return slices.Contains(Keys, key) || key == metadata.TopicBackupKey }

// mayBackUp reports whether backups are on, or the user cannot find that out.
func mayBackUp(ctx context.Context, c admin.Client) bool {
	defaults, err := c.Config(ctx, admin.Broker, "")
	return err != nil || isTrue(strings.TrimSpace(defaults.Value(metadata.BackupKey)))
}
