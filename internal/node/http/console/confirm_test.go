package console

import (
	"encoding/json"
	"fmt"
	"net/http"
	"regexp"
	"slices"
	"strings"
	"testing"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

var hiddenField = regexp.MustCompile(`type="hidden" name="([^"]*)" value="([^"]*)"`)

// confirmation returns what the button of a page posts, with further names and values.
func (r response) confirmation(pairs ...string) []string {
	for _, m := range hiddenField.FindAllStringSubmatch(r.main(), -1) {
		pairs = append(pairs, m[1], m[2])
	}
	return append(pairs, "step", "apply")
}

// current responds with the value that v has at the time of the request.
func current(v any) http.HandlerFunc {
	return func(w http.ResponseWriter, _ *http.Request) { _ = json.NewEncoder(w).Encode(v) }
}

// wantApplied checks the changes other than dry runs.
func (s *site) wantApplied(want ...string) {
	s.t.Helper()
	got := slices.DeleteFunc(s.changes(), func(call string) bool { return strings.Contains(call, "dry_run=true") })
	if !slices.Equal(got, want) {
		s.t.Errorf("applied %q, want %q", got, want)
	}
}

func TestOutdatedDryRun(t *testing.T) {
	topic := api.TopicView{Name: "t", ID: "first"}
	config := api.TopicConfig{Keys: []api.TopicKey{{Name: "retention.ms", Value: "1000"}}}
	s := newSite(t, map[string]any{
		"GET /v1/topics/t": current(&topic), "GET /v1/topics/t/config": current(&config),
		"DELETE /v1/topics/t": api.ResultView{}, "PATCH /v1/topics/t": api.ResultView{},
		"POST /v1/topics/t/copy": api.CopyView{Last: new(kafka.Offset(9))},
	})

	const remove = "topic-delete?topic=t"
	page := s.get(remove).want(200).lacks("internal topic")
	topic.ID = "second"
	page = s.post(remove, page.confirmation("retyped", "t")...).want(409, "out of date", "Dry run")
	s.wantApplied()
	s.post(remove, page.confirmation("retyped", "t")...).want(200, "was deleted")
	s.wantApplied("DELETE /v1/topics/t?dry_run=false")

	const set = "topic-set?topic=t&key=retention.ms"
	page = s.post(set, "step", "preview", "value", "2000").want(200, "from 1000")
	config.Keys[0].Value = "-1"
	s.post(set, page.confirmation()...).want(409, "out of date", "from -1")
	s.wantApplied()

	const copying = "records-copy?topic=t"
	page = s.post(copying, "step", "preview", "partition", "0", "offset", "2", "last", "50", "to", "u").
		want(200, "curl -u alice --json")
	s.post(copying, page.confirmation()...).want(200, "Done.")
	s.post(copying, page.confirmation()...).want(409, "sent before")
	s.wantApplied(`POST /v1/topics/t/copy {"to":"u","partition":0,"offset":2,"end_offset":10,"partitioner":"auto"}`)

	topic.Internal = true
	s.get(remove).want(200, "t is an internal topic")
	s.post(set, "step", "preview", "value", "2000").want(200, "t is an internal topic")
}

func TestFormSentTwice(t *testing.T) {
	s := newSite(t, map[string]any{
		"GET /v1/topics/t":          api.TopicView{},
		"POST /v1/topics/t/records": api.ProducedView{Records: []api.ProducedRecord{{}}},
	})
	const produce, call = "produce?topic=t", `POST /v1/topics/t/records {"value":"a"}`
	page := s.get(produce)
	s.post(produce, page.confirmation("value", "a")...).want(200, "Done.")
	again := s.post(produce, page.confirmation("value", "a")...).want(409, "sent before")
	s.wantApplied(call)

	s.post(produce, again.confirmation("value", "a")...).want(200, "Done.")
	s.post(produce, page.confirmation("value", "b")...).want(200, "Done.") // after the back button
	s.wantApplied(call, `POST /v1/topics/t/records {"value":"b"}`)

	var sent sentForms
	for i := range sentMax + 1 {
		sent.add(fmt.Sprint(i))
	}
	if sent.add("1") || !sent.add("0") {
		t.Errorf("want the latest %d forms remembered", sentMax)
	}
}

func TestFormAfterTheSession(t *testing.T) {
	s := newSite(t, nil)
	s.secret = "secret"
	s.get(s.post("produce?topic=t", "step", "apply").want(303).Header().Get("Location")).want(200, "nothing was changed")
	s.get(s.get("produce?topic=t").want(303).Header().Get("Location")).want(200).lacks("nothing was changed")
}
