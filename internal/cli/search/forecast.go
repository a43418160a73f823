package search

import (
	"cmp"
	"context"
	"fmt"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"

	"github.com/spf13/cobra"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/config"
	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/base/record"
	"chronik/internal/base/shell"
	"chronik/internal/cli/connect"
	"chronik/internal/cli/output"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/admin"
	"chronik/internal/node/deadletter"
	"chronik/internal/node/http/api"
)

// erasureTime is how long removed records can stay in files and in the bucket; see
// docs/reference/erasure.md.
const erasureTime = "75 minutes"

// forecast tells the user of delete-key when a key's values will be gone, and where they will stay.
type forecast struct {
	*deleting
	cmd        *cobra.Command
	admin      admin.Client
	topic, key string

	settings admin.Config // the topic's; empty if they are unknown
}

// foretell prints the forecast. What it cannot check, such as for lack of a permission, it names;
// that is no reason to keep the key. If the topic no longer has the key, only copies are left.
func (d *deleting) foretell(cmd *cobra.Command, a admin.Client, topic, key string, inTopic bool) {
	f := &forecast{deleting: d, cmd: cmd, admin: a, topic: topic, key: key}
	ctx, cancel := context.WithTimeout(cmd.Context(), d.Timeout)
	defer cancel()
	for _, check := range []struct {
		what    string
		run     func(context.Context) error
		applies bool
	}{
		{"when the values will be gone", f.removal, inTopic},
		{"whether share groups delay the removal", f.shareGroups, inTopic},
		{"whether all replicas are up", f.replicas, true},
		{"whether backups have the values", f.backups, inTopic},
		{"whether an Iceberg table has the values", f.table, true},
		{"whether forks or dead-letter topics have the values", f.otherTopics, true},
	} {
		if !check.applies {
			continue
		}
		if err := check.run(ctx); err != nil {
			f.note("cannot tell %s: %v", check.what, err)
		}
	}
	f.note("copies that applications have made stay; `chronik trace` searches all topics")
}

func (f *forecast) note(format string, args ...any) {
	output.Note(f.cmd, format, args...)
}

func (f *forecast) get(ctx context.Context, path string, response any) error {
	return f.findAndAsk(ctx, func(n connect.Node) error { return n.Get(ctx, path, response) })
}

// duration returns a time setting of the topic for people, or "" if it sets no limit.
func (f *forecast) duration(key string) string {
	const century = 100 * 365 * 24 * 3600e3
	millis, err := strconv.ParseFloat(f.settings.Value(key), 64)
	if err != nil || millis < 0 || millis > century {
		return ""
	}
	return fmt.Sprintf("%s (%s)", human.Seconds(millis/1000), key)
}

func (f *forecast) has(policy string) bool {
	return slices.Contains(config.SplitList(f.settings.Value("cleanup.policy")), policy)
}

// removal says when compaction or retention removes the values from the topic itself.
func (f *forecast) removal(ctx context.Context) (err error) {
	if f.settings, err = f.admin.Config(ctx, admin.Topic, f.topic); err != nil {
		return err
	}
	const expiry = "until retention deletes them at an age of %s, or up to an eighth more; they leave the disks within " + erasureTime + " after that"
	lag, retention := f.duration("max.compaction.lag.ms"), f.duration("retention.ms")
	if !f.has("delete") {
		retention = ""
	}
	switch {
	case !f.has("compact") && retention == "":
		f.note("%s is not compacted and has no retention time, so the key's earlier values stay indefinitely", f.topic)
		return nil
	case !f.has("compact"):
		f.note("%s is not compacted, so the key's earlier values stay "+expiry, f.topic, retention)
		return nil
	case f.cleanerIsOff(ctx):
		f.note("a node has log.cleaner.enable=false, so the key's earlier values stay there until you turn compaction on")
	case lag != "":
		if f.settings.Value("min.compaction.lag.ms") != "0" {
			lag += " and " + cmp.Or(f.duration("min.compaction.lag.ms"), "min.compaction.lag.ms") + " together"
		}
		f.note("compaction removes the key's earlier values within %s, plus about a minute and the time to compact; "+
			"they leave the disks and the bucket within %s after that", lag, erasureTime)
	case retention != "":
		f.note("%s has no max.compaction.lag.ms, so the key's earlier values may stay "+expiry, f.topic, retention)
	default:
		f.note("compaction has no deadline in %s, so the key's earlier values may stay indefinitely; "+
			"set one with `chronik topic alter %[1]s -c max.compaction.lag.ms=1d`", f.topic)
	}
	f.note("the key itself stays in its tombstone for at least %s after the compaction; "+
		"a tombstone that is its partition's last record stays until the next write",
		cmp.Or(f.duration("delete.retention.ms"), "a century (delete.retention.ms)"))
	return nil
}

// cleanerIsOff reports whether a node is known not to compact. Few users may read the nodes'
// settings, and compaction is rarely off, so an error gets no note.
func (f *forecast) cleanerIsOff(ctx context.Context) bool {
	nodes, _ := f.admin.NodeConfigs(ctx, 1)
	return slices.ContainsFunc(nodes, func(c admin.Config) bool { return c.Value("log.cleaner.enable") == "false" })
}

// shareGroups names the groups for which retention and compaction wait. That includes a group that
// has finished all records, because it may never fetch the tombstone.
func (f *forecast) shareGroups(ctx context.Context) error {
	listed, err := (&kmsg.ListGroupsRequest{TypesFilter: []string{"share"}}).RequestWith(ctx, f.admin)
	if err != nil {
		return err
	}
	for _, g := range listed.Groups {
		progress, err := f.admin.Progress(ctx, g.Group)
		if err != nil {
			return err
		}
		if !slices.Contains(progress.Topics(), f.topic) {
			continue
		}
		if settings, err := f.admin.Config(ctx, admin.Group, g.Group); err == nil && settings.Value(config.HoldKey) == "false" {
			continue
		}
		f.note("the values stay at least until share group %s has finished them, and in a compacted topic also the tombstone", shell.Word(g.Group))
	}
	return admin.Err(listed.ErrorCode, nil)
}

// replicas names the nodes that may miss the deletion.
func (f *forecast) replicas(ctx context.Context) error {
	req := kmsg.NewPtrMetadataRequest()
	req.Topics = []kmsg.MetadataRequestTopic{{Topic: &f.topic}}
	resp, err := req.RequestWith(ctx, f.admin)
	if err != nil {
		return err
	}
	var behind []int32
	for _, t := range resp.Topics {
		err = cmp.Or(err, admin.Err(t.ErrorCode, nil))
		for _, p := range t.Partitions {
			behind = append(behind, p.OfflineReplicas...)
			behind = append(behind, lists.Filter(p.Replicas, func(node int32) bool { return !slices.Contains(p.ISR, node) })...)
		}
	}
	for _, node := range lists.Set(behind) {
		f.note("node %d has a replica of %s that is down or behind, and keeps the values until it has caught up; "+
			"see `chronik cluster status --check`", node, f.topic)
	}
	return err
}

// backups names the deleted records and topics that can be restored.
func (f *forecast) backups(ctx context.Context) error {
	var v api.ProtectionView
	if err := f.get(ctx, "/v1/backups/topics", &v); api.Status(err) == http.StatusNotFound { // there is no bucket
		return nil
	} else if err != nil {
		return err
	}
	tiered := f.settings.Value(metadata.RemoteStorageKey) == "true"
	if tiered {
		f.note("%s has tiered storage, so a value stays in the bucket until retention deletes its whole segment", f.topic)
	}
	if v.KeepSeconds > 0 && (tiered || v.Enabled && f.settings.Value(metadata.TopicBackupKey) != "false") {
		f.note("values that retention or `chronik topic empty` deletes stay in the backup for another %s (%s), plus %s",
			human.Seconds(v.KeepSeconds), metadata.KeepKey, erasureTime)
	}
	for _, t := range v.Deleted {
		what := "a deleted topic of this name stays in the backup"
		if t.EndedBackup {
			what = "the backup that was turned off stays in the bucket"
		}
		if t.Topic == f.topic {
			f.note("%s until %s; `chronik topic delete %s --purge` erases it",
				what, output.Time(t.RestorableUntil), t.ID)
		}
	}
	return nil
}

func (f *forecast) table(ctx context.Context) error {
	if f.settings.Value(config.TableKey) != config.TableIceberg { // it may have been, earlier
		err := f.get(ctx, "/v1/tables/"+url.PathEscape(f.topic), new(api.TableDetail))
		switch absent := api.Status(err) == http.StatusNotFound; {
		case absent && !strings.Contains(err.Error(), api.EarlierTable):
			return nil
		case !absent && err != nil:
			return err
		}
	}
	f.note("the values stay in the Iceberg table of %s until you purge the topic, "+
		"or set chronik.table=none and delete the table from the bucket", f.topic)
	return nil
}

// otherTopics names the topics into which the cluster itself has copied records.
func (f *forecast) otherTopics(ctx context.Context) error {
	var topics []api.TopicView
	for page := (api.TopicsView{}); topics == nil || page.Next != ""; {
		path := "/v1/topics?after=" + url.QueryEscape(page.Next)
		page = api.TopicsView{}
		if err := f.get(ctx, path, &page); err != nil {
			return err
		}
		topics = api.OrEmpty(append(topics, page.Topics...))
	}
	if relatives := relativesOf(f.topic, topics); len(relatives) > 0 {
		f.note("the values stay in the topics that share records with %s through a fork or a restore: %s", f.topic, strings.Join(relatives, ", "))
	}
	for _, t := range topics {
		// A topic keeps its letters after it has stopped taking them.
		if t.Name == f.topic || t.Config[config.DeadLetterEnableKey] == "" && !strings.HasPrefix(t.Name, "dlq.") {
			continue
		}
		var v api.LatestView
		if err := f.get(ctx, f.latestPath(t.Name, f.key), &v); err != nil {
			f.note("cannot tell whether the dead-letter topic %s has the values: %v", t.Name, err)
		} else if len(v.Records) > 0 && f.mayHaveLetters(ctx, t.Name, v.Records) {
			f.note("the dead-letter topic %s has a record with this key, which stays until that topic's retention deletes it; "+
				"after `chronik delete-key` on that topic, a retry skips it", t.Name)
		}
	}
	if withheld := lists.Filter(topics, func(t api.TopicView) bool { return t.ConfigWithheld != "" }); len(withheld) > 0 {
		return fmt.Errorf("the settings of %s are hidden: %s", human.Count(len(withheld), "topic"), withheld[0].ConfigWithheld)
	}
	return nil
}

// mayHaveLetters reports whether a dead-letter topic may have the key from f.topic. last are the
// key's last records there. A tombstone or another topic's letter can hide one of f.topic.
func (f *forecast) mayHaveLetters(ctx context.Context, topic string, last []api.FoundRecord) bool {
	for i := range last {
		r := foundRecord(&last[i])
		headers := lists.Map(r.Headers, func(h kgo.RecordHeader) record.Header { return record.Header(h) })
		if l, _, ok := deadletter.Parse(headers); l.Topic == f.topic || !ok && r.Value != nil {
			return true
		}
	}
	query := url.Values{"topic": {topic}, "query": {fmt.Sprintf("header.__dlq.errors.topic:%q", f.topic)}, "limit": {"1"}, "timeout": {f.nodeTimeout()}}
	var v api.SearchView
	err := f.get(ctx, "/v1/search?"+query.Encode(), &v)
	return err != nil || len(v.Records) > 0 || len(v.Missing) > 0
}

// relativesOf returns the topics that are connected to a topic by forks, in either direction.
func relativesOf(topic string, all []api.TopicView) (names []string) {
	family := map[string]bool{topic: true} // includes the IDs of deleted sources
	for size := 0; size < len(family); {
		size = len(family)
		for _, t := range all {
			if t.ForkOf != "" && (family[t.Name] || family[t.ForkOf]) {
				family[t.Name] = true
				family[t.ForkOf] = true
			}
		}
	}
	for _, t := range all {
		if family[t.Name] && t.Name != topic {
			names = append(names, t.Name)
		}
	}
	return names
}
