package console

import (
	"net/http"
	"slices"
	"strings"
	"testing"
	"time"

	"chronik/internal/node/http/api"
)

func (s *site) wantChanges(want ...string) {
	s.t.Helper()
	if got := s.changes(); !slices.Equal(got, want) {
		s.t.Errorf("changes %q, want %q", got, want)
	}
}

func TestColoredSchemas(t *testing.T) {
	for _, c := range [][3]string{
		{"AVRO", `{"a\"": "b:", "c": [null, -1.5e3], "cut`, `{[name "a\""]: [string "b:"], [name "c"]: [[word null], [number -1.5e3]], "cut`},
		{"PROTOBUF", "message M2 { // int32 \"\n int32 string = 1 [default = 'a']; /* b\n*/ }",
			"[word message] M2 { [comment // int32 \"]\n [word int32] [name string] = [number 1] [default = [string 'a']]; [comment /* b\n*/] }"},
	} {
		got := ""
		for _, p := range colored(c[0], c[1]) {
			if p.Class != "" {
				p.Text = "[" + strings.TrimPrefix(p.Class, "t-") + " " + p.Text + "]"
			}
			got += p.Text
		}
		if got != c[2] {
			t.Errorf("got %s\nwant %s", got, c[2])
		}
	}
}

func TestSchemaForms(t *testing.T) {
	detail := api.SubjectDetail{
		SubjectSummary: api.SubjectSummary{Subject: markup, Compatibility: "FULL", Mode: "READWRITE"},
		Selected:       api.SubjectVersion{Version: 2, Type: "JSON"}, Schema: `{"title": "` + markup + `"}`,
		References: []api.SubjectReference{{Name: "a", Subject: "b@c", Version: 3}},
	}
	s := newSite(t, map[string]any{
		"GET /v1/subjects/{subject}": detail, "PATCH /v1/subjects/{subject}": api.ResultView{},
		"POST /v1/subjects/{subject}/versions": api.ResultView{Registered: &api.RegisteredView{
			Subject: markup, Version: 3, Added: true, Compatibility: "FULL", Diff: "--- a\n+++ b\n+" + markup + "\n"}},
		"POST /v1/subjects/strict/versions": &api.StatusError{Status: http.StatusConflict, Text: "the field b has no default"},
	})
	s.get(href("schema", "subject", markup)).want(200, `<span class="t-name">"title"</span>`, "each other's records", "schema-edit?")
	s.get(href("schema-edit", "subject", markup)).want(200, detail.Schema, "a=b@c@3", `"JSON" selected`)
	values := []string{"type", "JSON", "definition", "{\r\n}", "references", "a=b@c@3\r\n", "step", "preview"}
	s.post(href("schema-edit", "subject", markup), values...).want(200, "Dry run", "passes FULL", `"added">+`+markup)
	s.changes()
	s.post("schema-create", append(values, "subject", "-s")...).want(200, `'{}' | chronik schema register --type json --reference a=b@c@3 -- -s -`)
	s.wantChanges(`POST /v1/subjects/-s/versions?dry_run=true {"schema":"{\n}","type":"JSON","references":[{"name":"a","subject":"b@c","version":3}]}`)
	s.post("schema-create", append(values, "subject", "strict")...).want(409, "has no default", `name="definition" required aria-invalid`).lacks(`value="apply"`)
	s.changes()
	s.post("schema-create", "subject", "s", "definition", "{}", "references", "a=b", "step", "apply").want(400, "NAME=SUBJECT@VERSION")
	s.post("schema-level?subject=s", "level", "NONE", "step", "preview").want(200, "from FULL to NONE", "chronik schema level '<b")
	s.wantChanges("PATCH " + v1("subjects", markup) + `?dry_run=true {"compatibility":"NONE"}`)
}

func TestExampleInTheFormForProducing(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/subjects":                 api.SubjectPage{Subjects: []api.SubjectSummary{{Subject: "t-key"}, {Subject: "t-value"}}},
		"GET /v1/subjects/t-value/example": api.ExampleView{Version: 4, Example: `{"id":9223372036854775807}`},
		"GET /v1/subjects/t-key/example":   &api.StatusError{Status: http.StatusConflict, Text: "no example was found"},
	})
	s.get("produce?topic=t").want(200, "{\n  \"id\": 9223372036854775807\n}", "t-value, version 4", "No example was found")
	s.get("produce?topic=t&value_format=null").want(200).lacks("9223372036854775807")
}

func TestSortedTopics(t *testing.T) {
	s := topicSite(t, api.GroupPage{})
	s.get("topics").want(200, `aria-sort="ascending"><a class="sort" href="topics?reverse=true&sort=name">Topic`, `href="topics?sort=lag"`,
		"chronik topic list --sort name")
	s.changes()
	s.get("topics?sort=disk&q=b&after=x").want(200, `aria-sort="descending"><a class="sort" href="topics?q=b&reverse=true&sort=disk">On disk`,
		href("topics?sort=disk&q=b", "after", markup), "topics?q=b&show=problems&sort=disk", `name="sort" value="disk"`)
	if !strings.Contains(s.calls[0], "sort=disk") {
		t.Errorf("the node does not sort: %s", s.calls[0])
	}
	s.get("topics?sort=disk&reverse=true").want(200, `aria-sort="ascending"><a class="sort" href="topics?sort=disk">`,
		"chronik topic list --sort disk --reverse")
}

func TestRetentionAndEmptying(t *testing.T) {
	s := topicSite(t, api.GroupPage{})
	emptied := `{"emptied": {}}`
	s.v1.HandleFunc("DELETE /v1/topics/a/records", func(w http.ResponseWriter, _ *http.Request) { _, _ = w.Write([]byte(emptied)) })
	const form = "topic-retention?topic=a"
	s.get(form).want(200, "As now: no limit", "The cluster's default: 7 d", "30 days")
	s.post(form, "step", "preview").want(400, "another time")
	s.post(form, "step", "preview", "other_time", "7").want(400, "add a unit")
	s.post(form, "step", "preview", "other_time", "1.5").want(400, "The time is not valid: add a unit")
	s.post(form, "step", "preview", "other_size", "7d").want(400, `name="other_size" aria-invalid`)
	s.post(form, "step", "preview", "time", "1d", "other_time", "2d").want(400, "As now")
	s.wantChanges()
	s.post(form, "step", "preview", "time", "default", "other_size", "1.5GiB").want(200,
		"chronik topic alter a --delete-config retention.ms --config retention.bytes=1.5GiB")
	s.wantChanges(`PATCH /v1/topics/a?dry_run=true {"config":{"retention.bytes":"1610612736","retention.ms":null}}`)

	s.post(form, "step", "preview", "time", "9223372036854775807").want(200, "its value already").lacks("will change")
	s.changes()

	s.post("topic-empty?topic=a", "step", "apply", "retyped", "b").want(400, "Nothing was changed", "1,234 in 2 partitions", "3 MiB", "cannot be undone")
	emptied = `{"emptied": {"kept_until": "2026-12-24T08:00:00Z"}}`
	s.post("topic-empty?topic=a", "step", "apply", "retyped", "a").want(200, "chronik topic empty a", "Until 2026-12-24 08:00 UTC")
	s.wantChanges("DELETE /v1/topics/a/records?dry_run=true", "DELETE /v1/topics/a/records?dry_run=false")
}

func TestDeletedTopics(t *testing.T) {
	newSite(t, nil).get("topics-deleted").want(200, "Deletions are final")
	s := newSite(t, map[string]any{"GET /v1/backups/topics": api.ProtectionView{KeepSeconds: 86400, Deleted: []api.DeletedTopicView{
		{Topic: markup, ID: "id", RestorableUntil: time.Date(2026, 12, 24, 8, 0, 0, 0, time.UTC)}, {Topic: "other", CutOff: true}}}})
	s.get("topics-deleted?q=other").want(200, "an election has cut off")
	s.get("topics-deleted?q=B").want(200, "2026-12-24 08:00 UTC", href("topic-restore", "topic", "id", "as", markup)).lacks("other")
	s.get("topic-restore?topic=id&as=orders").want(200, "Restore orders", `href="topics-deleted">Cancel`)
}

func TestKeysOfGroupsAndNodes(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/group-configs/{group}":   api.ConfigView{Keys: []api.ConfigKey{{Name: "a.ms", Value: markup, Source: api.SourceGroup}}},
		"PATCH /v1/group-configs/{group}": api.ResultView{Notes: []string{"a.ms has no effect"}},
		"GET /v1/nodes/2/config": api.ConfigView{Keys: []api.ConfigKey{
			{Name: "http", ReadOnly: true, Source: api.SourceStart}, {Name: "password", Secret: true, Source: api.SourceStart},
			{Name: "log.retention.ms", Value: "3600000", Source: api.SourceCluster}, {Name: "a.url", Source: api.SourceDefault},
		}},
		"PATCH /v1/nodes/2/config": api.ResultView{},
		"PATCH /v1/cluster/config": api.ResultView{Loss: &api.Loss{Records: 6, Of: 8, Bytes: -1}},
	})
	s.get(href("group-config", "group", markup)).want(200, markup, href("group-unset", "group", markup, "key", "a.ms"))
	s.post("group-set?group=g&key=a.ms", "step", "preview", "value", "2s").want(200, "has no effect", "chronik group config g --config a.ms=2000")
	s.wantChanges(`PATCH /v1/group-configs/g?dry_run=true {"config":{"a.ms":"2000"}}`)

	s.get("node-config?node=2").want(200, "needs a restart", ">hidden<", "set on all nodes", "1 h").lacks("key=http", "key=password")
	s.get("node-set?node=2&key=http").want(409, "cannot change while the node runs")
	s.get("node-unset?node=2&key=a.url").want(409, "nothing to reset")
	s.post("node-set?node=2&key=a.url", "step", "preview", "value", "https://a:b@c").want(400, "does not set secrets")
	s.wantChanges()
	const set = "node-set?node=2&key=log.retention.ms"
	s.post(set, "step", "apply", "value", "1s", "scope", "one").want(200, "chronik cluster config 2 --config log.retention.ms=1000")
	s.post(set, "step", "preview", "value", "1s", "scope", "all").want(200, "chronik cluster config --config", "deletes about 6 of 8 records")
	s.get("node-unset?node=2&key=log.retention.ms").want(200, "chronik cluster config --delete-config log.retention.ms")
	const body = ` {"config":{"log.retention.ms":"1000"}}`
	s.wantChanges("PATCH /v1/nodes/2/config"+body, "PATCH /v1/cluster/config?dry_run=true"+body,
		`PATCH /v1/cluster/config?dry_run=true {"config":{"log.retention.ms":null}}`)
}
