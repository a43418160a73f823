package console

import (
	"net/http"
	"testing"
	"time"

	"chronik/internal/node/http/api"
)

const confirmButton = `value="apply"`

func TestHeadlineOfARetry(t *testing.T) {
	var retry api.RetryView
	s := newSite(t, map[string]any{"PATCH /v1/dead-letters/q": current(api.ResultView{Retry: &retry})})
	for _, c := range []struct {
		do, preview, result string
		got                 api.RetryView
		futile              bool
	}{
		{"retry", "nothing has changed yet", "Done.", api.RetryView{Sent: 2}, false},
		{"retry", "only some of the records", "Partly done.", api.RetryView{Sent: 1, Pending: 1}, false},
		{"retry", "only some of the records", "Partly done.", api.RetryView{Sent: 1, Skipped: 1}, false},
		{"retry", "no record would be sent", "No record was sent.", api.RetryView{Skipped: 2}, false},
		{"retry", "the letters stay pending", "Nothing was changed.", api.RetryView{Pending: 2}, true},
		{"skip", "nothing has changed yet", "Done.", api.RetryView{Skipped: 2}, false},
		{"skip", "No letter is pending", "Nothing was changed.", api.RetryView{}, true},
	} {
		retry = c.got
		target := "dead-retry?group=q&letter=0@1&do=" + c.do
		if preview := s.get(target).want(200, c.preview); c.futile {
			preview.lacks(confirmButton)
		} else {
			preview.want(200, confirmButton)
		}
		if result := s.post(target, "step", "apply", "ends", "[2]").want(200, c.result); c.result != "Done." {
			result.lacks("notice ok")
		}
	}
}

func TestHeadlinesOfChangesThatFallShort(t *testing.T) {
	pause := &api.Pause{By: "User:bob"}
	late := api.Handover{Members: 1, Holders: []api.Holder{{ID: "m"}}}
	warned := api.ResultView{Notes: []string{"this change is not confirmed by node 2"}}
	for _, c := range []struct {
		target, headline string
		result           api.ResultView
	}{
		{"group-pause?group=g", "Not all members", api.ResultView{Pause: &api.PauseState{Handover: late}}},
		{"group-resume?group=g", "Nothing was changed.", api.ResultView{Pause: &api.PauseState{}}},
		{"group-resume?group=g", "records were lost",
			api.ResultView{Pause: &api.PauseState{Before: pause, Overtaken: []api.OvertakenOffset{{To: 2}}}}},
		{"moves-release", "Nothing was changed.", api.ResultView{Released: &api.PlacedView{}}},
		{"acl-remove?user=a", "Done, with a warning.", warned},
		{"role-remove?role=r&user=a", "Done, with a warning.", warned},
		{"user-delete?user=a", "Done, with a warning.", warned},
	} {
		s := newSite(t, map[string]any{"/v1/": c.result})
		s.post(c.target, "step", "apply").want(200, c.headline).lacks("notice ok")
	}
}

// Each preview is confirmed twice: after someone else's change, and after the new preview.
func TestConfirmationRepeatsTheDryRun(t *testing.T) {
	later := time.Now().Add(time.Hour)
	pausedBy := func(user string) api.ResultView {
		return api.ResultView{Pause: &api.PauseState{Before: &api.Pause{By: user}}}
	}
	placed := func(topic string) api.ResultView {
		return api.ResultView{Released: &api.PlacedView{Topics: []api.PlacedTopicView{{Name: topic}}}}
	}
	for target, results := range map[string][2]api.ResultView{
		"group-pause?group=g":  {{Pause: &api.PauseState{}}, pausedBy("bob")},
		"group-resume?group=g": {pausedBy("alice"), pausedBy("bob")},
		"group-delete?group=g": {{Group: &api.DeletedGroup{Offsets: 1}}, {Group: &api.DeletedGroup{Offsets: 2}}},
		"acl-remove?user=a":    {{Rules: make([]api.RuleView, 1)}, {Rules: make([]api.RuleView, 2)}},
		"moves-release":        {placed("a"), placed("b")},
		"topic-delete?topic=t": {{Deleted: &api.TopicDeletionView{RestorableUntil: &later}}, {}},
		"topic-empty?topic=t":  {{Emptied: &api.TopicDeletionView{RestorableUntil: &later}}, {}},
	} {
		result, applied := results[0], 0
		s := newSite(t, map[string]any{"/v1/": http.HandlerFunc(func(w http.ResponseWriter, r *http.Request) {
			if r.Method != http.MethodGet && r.FormValue("dry_run") != "true" && r.URL.Path != v1("permissions") {
				applied++
			}
			current(result)(w, r)
		})})
		var retyped []string
		if target[:5] == "topic" {
			retyped = []string{"retyped", "t"}
		}
		page := s.post(target, "step", "preview").want(200, confirmButton)
		result = results[1]
		page = s.post(target, page.confirmation(retyped...)...).want(409, "out of date")
		s.post(target, page.confirmation(retyped...)...).want(200, "Done.")
		if applied != 1 {
			t.Errorf("%s was applied %d times", target, applied)
		}
	}
}
