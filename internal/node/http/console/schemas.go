package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/node/http/api"
)

// Limits that keep the page of a large schema light.
const (
	schemaShownBytes = 48 << 10
	diffShownLines   = 1000
)

func schemaRoutes() []route {
	return []route{
		{path: "schemas", section: "schemas", page: schemasPage, needs: needs{"GET /v1/subjects"}},
		{path: "schema", section: "schemas", page: schemaPage, needs: needs{"GET /v1/subjects/{subject}"}},
		{path: "topic-schemas", section: "topics", page: topicSchemasPage, needs: needs{"GET /v1/subjects"}},
	}
}

// switchedOff reports whether an error of /v1 means that the feature is not enabled.
func switchedOff(err error) bool { return api.Status(err) == http.StatusNotFound }

type subjectList struct {
	api.SubjectPage
	Off    bool
	Filter filter
	Pager  pager
}

func loadSubjects(r *request, topic string) (subjectList, error) {
	list := subjectList{Filter: r.filter("Filter by subject")}
	err := r.get(link(v1("subjects"), "topic", topic, "contains", r.param("q"), "after", r.param("after"), "limit", pageRows), &list.SubjectPage)
	if list.Off = switchedOff(err); list.Off {
		err = nil
	}
	list.Pager = r.pagerAfter(list.Next, counted(list.Total, "subject"))
	return list, err
}

func schemasPage(r *request) (*page, error) {
	list, err := loadSubjects(r, "")
	p := &page{Title: "Schemas", Template: "schemas", Data: list}
	if !list.Off {
		p.Command = command("schema", "list")
	}
	return p, err
}

func topicSchemasPage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	list, err := loadSubjects(r, topic)
	if err != nil {
		return nil, err
	}
	return topicFrame(r, topic, "subjects", list), nil
}

type diffLine struct{ Class, Text string }

type schemaView struct {
	api.SubjectDetail
	Text  string
	Cut   bool // Text or Lines are incomplete
	Lines []diffLine
	Rows  []api.SubjectVersion // the newest first
	Pager pager
}

func schemaPage(r *request) (*page, error) {
	subject := r.param("subject")
	if subject == "" {
		return nil, badField("subject", "required; choose one in the list of schemas")
	}
	var view schemaView
	if err := r.get(link(v1("subjects", subject), "version", r.param("version"), "from", r.param("from")), &view.SubjectDetail); err != nil {
		return nil, err
	}
	view.Text = abridged(view.Schema, schemaShownBytes)
	for i, line := range slices.Collect(strings.Lines(abridged(view.Diff, schemaShownBytes))) {
		if i == diffShownLines {
			view.Cut = true
			break
		}
		if i >= 2 { // after the names of the two sides
			view.Lines = append(view.Lines, diffLine{map[byte]string{'+': "added", '-': "removed", '@': "muted"}[line[0]], line})
		}
	}
	view.Cut = view.Cut || max(len(view.Schema), len(view.Diff)) > schemaShownBytes
	slices.Reverse(view.Versions)
	view.Rows, view.Pager = paginate(r, view.Versions)
	p := &page{
		Title: view.Subject, Crumbs: []anchor{{Label: "Schemas", URL: "schemas"}}, Template: "schema", Data: view,
		Badges:  []badge{{"info", view.Selected.Type}, {"", view.Compatibility}},
		Command: commandOn("schema get", view.Named(view.Selected.Version)),
	}
	if view.Mode != "READWRITE" {
		p.Badges = append(p.Badges, badge{"warn", view.Mode})
	}
	if view.Topic != "" {
		p.Buttons = []anchor{{Label: "Open the topic", URL: link("records", "topic", view.Topic)}}
	}
	return p, nil
}

// Named returns the name of a version on the command line.
func (v schemaView) Named(version int32) string { return fmt.Sprint(v.Subject, "@", version) }

func (v schemaView) DiffCommand() string {
	names := []string{v.Named(v.From), v.Named(v.Selected.Version)}
	if strings.HasPrefix(v.Subject, "-") {
		names = slices.Insert(names, 0, "--")
	}
	return command(append([]string{"schema", "diff"}, names...)...)
}
