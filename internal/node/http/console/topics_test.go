package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func topicSite(t *testing.T, groups any) *site {
	summary := api.TopicSummary{Name: markup, Replicas: 3, Health: api.Health{Partitions: 2, UnderReplicated: 1}, Features: []string{"table"}, DiskBytes: 3 << 20, Offsets: 1234}
	return newSite(t, map[string]any{
		"GET /v1/topic-summaries": api.TopicPage{Topics: []api.TopicSummary{summary}, Total: 51, Next: markup, Missing: []string{"node 3 is missing"}},
		"GET /v1/consumer-groups": groups,
		"GET /v1/subjects":        api.SubjectPage{},
		"GET /v1/topics/{topic}/partitions": api.TopicPartitions{Topic: summary, MinInsync: 2, Partitions: []api.SizedPartition{{
			PartitionView: api.PartitionView{Leader: 1, Replicas: []kafka.BrokerID{1, 2, 3}, ISR: []kafka.BrokerID{1, 2}, Bucket: &api.BucketView{}},
			End:           73314510714175488, DiskBytes: []int64{1024, 1024, -1},
		}}},
		"GET /v1/topics/{topic}/config": api.TopicConfig{Keys: []api.TopicKey{
			{Name: "retention.ms", Value: "9223372036854775807", Source: api.SourceTopic, Inherited: "604800000"},
			{Name: "chronik.table.schema", Value: markup, Source: api.SourceDefault},
		}},
		"POST /v1/topics":           api.ResultView{Topic: &api.CreatedView{Partitions: 6}},
		"PATCH /v1/topics/{topic}":  api.ResultView{Moves: []api.MoveView{{To: []kafka.BrokerID{1, 2}}}},
		"DELETE /v1/topics/{topic}": api.ResultView{},
		"DELETE /v1/topics/kept":    &api.StatusError{Status: http.StatusForbidden, Text: "you lack the permission"},
	})
}

func TestTopicPages(t *testing.T) {
	s := topicSite(t, api.GroupPage{
		Groups: []api.GroupSummary{{GroupRow: api.GroupRow{Group: markup, Lag: 4321}, Topics: []string{markup}}}, Total: 1,
		Topics: []api.TopicLag{{Topic: markup, Groups: 1, Lag: 4321}},
	})
	s.get("topics?q=b").want(200, markup, "3 MiB", "1 under-replicated", "4,321", "Node 3 is missing", "51 topics", href("topics?q=b", "after", markup))
	if len(s.calls) != 2 || !strings.Contains(s.calls[1], "limit=1&topic=") {
		t.Errorf("the list needs more than a page of topics and their lag: %q", s.calls)
	}
	s.get(href("topic", "topic", markup)).want(200, "73,314,510,714,175,488", "Node 3: out of sync", ">Table<").lacks(">Schemas<")
	s.get(href("topic-config", "topic", markup)).want(200, "9223372036854775807", "no limit", "7 d", markup)
	s.get(href("topic-groups", "topic", markup)).want(200, href("group", "group", markup), "4,321")
	s.get(href("topic-delete", "topic", markup)).want(200, "1,234 in 2 partitions", "Read by 1 group")

	refused := topicSite(t, &api.StatusError{Status: http.StatusForbidden, Text: "no groups for you"})
	refused.get("topics").want(200, "3 MiB", "No groups for you")
}

func TestActions(t *testing.T) {
	s := topicSite(t, api.GroupPage{})
	wantChanges := func(want ...string) {
		t.Helper()
		if got := s.changes(); !slices.Equal(got, want) {
			t.Errorf("changes %q, want %q", got, want)
		}
	}
	s.get("topic-create?step=apply&name=orders").want(200, `value="orders"`)
	wantChanges()
	values := []string{"name", "orders", "partitions", "6", "config", "b=x y\r\n\r\na = 9223372036854775807"}
	const body = ` {"name":"orders","partitions":6,"config":{"a":"9223372036854775807","b":"x y"}}`
	s.post("topic-create", append(values, "step", "preview")...).want(200, "Dry run", `type="hidden" name="partitions" value="6"`,
		"chronik topic create orders --partitions 6 --config a=9223372036854775807 --config 'b=x y'")
	wantChanges("POST /v1/topics?dry_run=true" + body)
	s.post("topic-create", append(values, "step", "apply")...).want(200, "Done.", `href="topic?topic=orders"`)
	wantChanges("POST /v1/topics" + body)
	s.post("topic-create", "step", "apply", "name", "x", "replicas", "65537").want(400, "65537 is out of range", `name="replicas" aria-invalid`)
	s.post("topic-create", "step", "apply", "name", "x", "config", "a=1\na=2").want(400, "each key once")
	s.post("topic-grow?topic=x", "step", "apply", "partitions", " ").want(400, "New number of partitions: required")
	wantChanges()

	s.post("topic-fork?topic=-a", "step", "preview", "name", "b", "at", "2h").want(200, "chronik topic fork --at 2h -- -a b")
	s.post("topic-unset?topic=a&key=retention.ms", "step", "apply").want(200, "is now 604800000 (7 d)", "--delete-config retention.ms")
	wantChanges(`POST /v1/topics?dry_run=true {"name":"b","fork_of":"-a","at":"2h"}`, `PATCH /v1/topics/a {"config":{"retention.ms":null}}`)
	s.post("topic-restore?topic=a", "step", "preview", "name", "b", "at", "2h").want(200, "chronik topic restore a --as=b --at 2h")
	wantChanges(`POST /v1/topics?dry_run=true {"name":"b","restore_of":"a","at":"2h"}`)
	s.post("topic-replicas?topic=a", "step", "preview", "replicas", "2").want(200, "1, 2", "1 move in all")
	s.changes()

	s.get("topic-delete?topic=kept").want(403, "You lack the permission").lacks(`value="apply"`)
	s.changes()
	s.post("topic-delete?topic=a", "step", "apply", "retyped", "b").want(400, "Nothing was changed")
	s.post("topic-delete?topic=a", "step", "apply", "retyped", "a").want(200, "was deleted")
	wantChanges("DELETE /v1/topics/a?dry_run=true", "DELETE /v1/topics/a?dry_run=false")

	s.readOnly = "changes need a login"
	s.get("topic-delete?topic=a").want(200, "Changes need a login", "chronik topic delete a").lacks(`value="apply"`)
	s.post("topic-delete?topic=a", "step", "apply", "retyped", "a").want(403, "Changes need a login")
	wantChanges()
}

func TestSchemaTableAndBucketPages(t *testing.T) {
	off := newSite(t, nil)
	off.get("schemas").want(200, "chronik start --schemas true")
	off.inImage = true
	off.get("schemas").want(200, "CHRONIK_SCHEMAS=0.0.0.0:8081").lacks("--schemas true")
	for _, path := range []string{"tables", "backups", "region"} {
		off.get(path).want(200, "chronik start --set bucket=")
	}

	subject := api.SubjectSummary{Subject: markup, Latest: api.SubjectVersion{Version: 2}, Mode: "READWRITE"}
	table := api.TableView{Topic: markup, Records: 5000, Error: markup, Skipped: 2,
		Latest: &api.LatestTableView{Rows: 4321, Keyless: 17, Problems: []string{markup}, Location: markup}}
	restore := api.RestoreView{Records: 7000, Lost: []api.LostView{{Topic: markup, To: 9000}}, EmptyTopics: []string{"plain"}}
	s := newSite(t, map[string]any{
		"GET /v1/subjects": api.SubjectPage{Subjects: []api.SubjectSummary{subject}, Total: 1},
		"GET /v1/subjects/{subject}": api.SubjectDetail{
			SubjectSummary: subject, Selected: subject.Latest, From: 1, Versions: []api.SubjectVersion{{Version: 1}, {Version: 2}},
			Schema: strings.Repeat(markup, 50_000), Diff: "--- a\n+++ b\n@@ -1 +1 @@\n-old\n" + strings.Repeat("+\n", 50_000),
			References: []api.SubjectReference{{Name: markup, Subject: markup, Version: 1}},
		},
		"GET /v1/tables":         api.TablesView{Tables: []api.TableView{table}},
		"GET /v1/tables/{topic}": api.TableDetail{TableView: table, Committed: new(time.Now()), Columns: []api.ColumnView{{Name: "price", Field: new(markup)}}},
		"GET /v1/backups":        api.BackupsView{Directory: markup, Clusters: []api.BackupView{{Directory: markup, Restored: &restore}}},
		"GET /v1/backups/topics": api.ProtectionView{Topics: []api.TopicProtectionView{
			{Topic: "safe", State: api.TopicProtected, AgeSeconds: new(3.5)}, {Topic: markup, State: "behind", Why: markup}}},
		"GET /v1/region": api.RegionView{Follows: markup, LagSeconds: new(2.5), Partitions: []api.RegionPartitionView{{Topic: "level"}, {Topic: markup, Missing: 3000}}},
	})
	s.get("schemas").want(200, href("schema", "subject", markup))
	s.get("topic-schemas?topic=a").want(200, markup, ">Schemas<")
	if got := s.get(href("schema", "subject", markup)).want(200, `<span class="removed">-old`, "only the beginning", "chronik schema diff '<b").lacks("--- a"); got.Body.Len() > 300_000 {
		t.Errorf("the page of a large schema has %d bytes", got.Body.Len())
	}
	s.get("tables").want(200, "failing", "5,000", "(latest)", "4,321", "has problems")
	followed := api.TablesView{Tables: []api.TableView{{Followed: true, Error: "another cluster writes it"}}}
	newSite(t, map[string]any{"GET /v1/tables": followed}).get("tables").want(200, "in the other region").lacks("failing")
	s.get("table?topic=a").want(200, "lacks 2 offsets", "price", markup, "Latest row of each key", "4,321")
	s.get("backups").want(200, "3.5 s ago", ">behind<", "chronik backup on", "this cluster", "7,000 records", href("backup", "directory", markup))
	s.get("region").want(200, "2.5 s", "3,000").lacks("level")
	newSite(t, map[string]any{"GET /v1/backups": restore}).get("backup?directory=d").want(200, "9,000", "plain", "chronik restore d --dry-run")
}

func TestProgressOfARestore(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/backups":        api.BackupsView{Directory: "d", Clusters: []api.BackupView{{Directory: "d", Restoring: true}}},
		"GET /v1/backups/topics": api.ProtectionView{},
		"GET /v1/region": api.RegionView{
			Follows: "d", Promotes: true, Restores: true, Progress: "loading records: 3 of 8 partitions complete", Problems: []string{"node 2 is slow"},
		},
	})
	for _, page := range []string{"backups", "region"} {
		s.get(page).want(200, "A restore is in progress", "3 of 8 partitions", "2 is slow").lacks("promote --dry-run")
	}
}

func TestKeyChangeShowsItsLoss(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/topics/{topic}/config": api.TopicConfig{Keys: []api.TopicKey{{Name: "retention.ms", Value: "604800000"}}},
		"PATCH /v1/topics/full":         api.ResultView{Loss: &api.Loss{Records: 6, Of: 8, Bytes: 2048}},
		"PATCH /v1/topics/{topic}":      api.ResultView{},
	})
	s.post("topic-set?topic=full&key=retention.ms", "step", "preview", "value", "7").want(200, "to 7 (7 ms)", "deletes about 6 of 8 records now (2 KiB)")
	s.post("topic-set?topic=t&key=retention.ms", "step", "preview", "value", "30d").want(200, "to 2592000000 (30 d)").lacks("delete")
	s.post("topic-set?topic=t&key=retention.ms", "step", "preview", "value", "1GB").want(400, "nor a duration")
	// A command would read the time in its own zone.
	s = topicSite(t, api.GroupPage{})
	s.post("topic-fork?topic=a", "step", "preview", "name", "b", "at", "2026-12-24 08:00:00").want(200, "--at 2026-12-24T08:00:00Z")
}
