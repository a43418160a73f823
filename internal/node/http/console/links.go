package console

import (
	"cmp"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/node/http/api"
)

func linkRoutes() []route {
	return []route{
		{path: "links", section: "links", page: linksPage, needs: needs{"GET /v1/links"}},
		{path: "link", section: "links", page: linkPage, needs: needs{"GET /v1/links"}},
		{path: "link-topic", section: "links", page: linkedTopicPage, needs: needs{"GET /v1/links"}},
		{path: "link-pause", section: "links", action: pauseLink, needs: needs{"PATCH /v1/links/{link}"}},
		{path: "link-resume", section: "links", action: resumeLinkedTopic, needs: needs{"POST /v1/links/{link}/resume"}},
	}
}

func linksPage(r *request) (*page, error) {
	var view api.LinksView
	err := r.get(v1("links"), &view)
	return &page{
		Title: "Links", Subtitle: "Topics that are copied from other Kafka clusters, with the same offsets.", Template: "links", Data: view,
		Command: command("link", "list"),
	}, err
}

// linkParam returns the name of the link in the page's parameters, and the breadcrumbs that lead to
// the link's page.
func linkParam(r *request) (name string, crumbs []anchor, err error) {
	if name = r.param("link"); name == "" {
		return "", nil, badField("link", "required; choose one in the list of links")
	}
	return name, []anchor{{Label: "Links", URL: "links"}, {Label: name, URL: href("link", "link", name)}}, nil
}

func linkPage(r *request) (*page, error) {
	name, crumbs, err := linkParam(r)
	if err != nil {
		return nil, err
	}
	view := struct {
		api.LinkStatusView
		Rows   []api.LinkedTopicView
		Filter filter
		Pager  pager
	}{Filter: r.filter("Filter by topic")}
	if err := r.get(href(v1("links", name), "partitions", false), &view.LinkStatusView); err != nil {
		return nil, err
	}
	topics := slices.DeleteFunc(view.Topics, func(t api.LinkedTopicView) bool {
		return !strings.Contains(strings.ToLower(t.Name), strings.ToLower(r.param("q")))
	})
	slices.SortStableFunc(topics, func(a, b api.LinkedTopicView) int {
		return cmp.Or(b.Lag.Stopped-a.Lag.Stopped, b.Lag.Waiting-a.Lag.Waiting, cmp.Compare(b.Lag.Records, a.Lag.Records))
	})
	view.Rows, view.Pager = paginate(r, topics)
	const shown = 10
	if n := len(view.Problems); n > shown {
		view.Problems = append(view.Problems[:shown], "`chronik link status --all` lists "+counted(n-shown, "more problem"))
	}
	view.Holds = view.Holds[:min(shown, len(view.Holds))]
	pause := anchor{Label: "Pause", URL: href("link-pause", "link", name)}
	if view.Link.Paused {
		pause = anchor{Label: "Continue", URL: href("link-pause", "link", name, "paused", false), Tone: "primary"}
	}
	return &page{
		Title: name, Subtitle: "A copy of the cluster at " + join(view.Link.Source) + ".", Crumbs: crumbs[:1], Buttons: []anchor{pause},
		Template: "link", Data: view, Command: commandOn("link status", name),
	}, nil
}

func linkedTopicPage(r *request) (*page, error) {
	name, crumbs, err := linkParam(r)
	if err != nil {
		return nil, err
	}
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	var status api.LinkStatusView
	if err := r.get(href(v1("links", name), "topic", topic), &status); err != nil {
		return nil, err
	}
	if len(status.Topics) == 0 {
		return nil, &api.StatusError{Status: http.StatusNotFound, Text: "link " + name + " has no topic " + topic}
	}
	view := struct {
		api.LinkedTopicView
		Rows  []api.LinkedPartitionView
		Pager pager
	}{LinkedTopicView: status.Topics[0]}
	slices.SortStableFunc(view.Partitions, func(a, b api.LinkedPartitionView) int {
		return cmp.Or(cmp.Compare(b.Stopped, a.Stopped), min(1, len(b.Waits))-min(1, len(a.Waits)))
	})
	view.Rows, view.Pager = paginate(r, view.Partitions)
	p := &page{
		Title: topic, Crumbs: crumbs, Badges: []badge{{Text: view.State}}, Template: "link-topic", Data: view,
		Buttons: []anchor{{Label: "Open the topic", URL: href("topic", "topic", topic)}}, Command: commandOn("link status", name, "--topic="+topic),
	}
	if view.Lag.Stopped > 0 {
		p.Buttons = append(p.Buttons, anchor{Label: "Resume", URL: href("link-resume", "link", name, "topic", topic), Tone: "primary"})
	}
	return p, nil
}

func pauseLink(r *request) (*form, error) {
	name, crumbs, err := linkParam(r)
	if err != nil {
		return nil, err
	}
	paused := r.param("paused") != "false"
	verb, c := "Pause", change{
		Command: commandOn("link update", name, "--paused"), Did: "The link is paused.",
		Will: "The link will stop copying. Partitions stop if the source deletes records meanwhile.",
	}
	if !paused {
		verb, c = "Continue", change{Command: commandOn("link update", name, "--paused=false"), Will: "The link will copy again.", Did: "The link copies again."}
	}
	c.Method, c.Path, c.Body = http.MethodPatch, v1("links", name), api.LinkChange{Paused: &paused}
	return &form{Title: verb + " " + name, Verb: verb + " link", Crumbs: crumbs, Back: crumbs[1].URL, Change: func() (change, error) { return c, nil }}, nil
}

func resumeLinkedTopic(r *request) (*form, error) {
	name, crumbs, err := linkParam(r)
	if err != nil {
		return nil, err
	}
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	actions := []option{
		{"retry", "Compare with the source again"},
		{"skip", "Go on without the records that the source has deleted"},
		{"discard", "Remove the copied records that the source has lost"},
		{"recopy", "Delete the topic here, and copy it anew"},
	}
	return &form{
		Title: "Resume " + topic, Verb: "Resume", Danger: true, Retype: topic, Crumbs: crumbs, Back: crumbs[1].URL,
		Fields: []field{{Name: "action", Label: "For the stopped partitions", Kind: "select", Options: actions, Required: true}},
		Change: func() (change, error) {
			i := slices.IndexFunc(actions, func(o option) bool { return o.Value == r.param("action") })
			if i < 0 {
				return change{}, badField("action", "want one of the list")
			}
			var flags []string
			if i > 0 {
				flags = []string{"--" + actions[i].Value}
			}
			result := new(api.ResultView)
			return change{
				Result: result, Shown: func() any { return result.Link }, Details: "link-resumed",
				Method: http.MethodPost, Path: v1("links", name, "resume"), Body: api.LinkResumption{Topic: topic, Action: actions[i].Value},
				Command: commandOn("link resume", topic, flags...), Will: actions[i].Label + ".", Did: "The topic " + topic + " follows its source again.",
			}, nil
		},
	}, nil
}
