package console

import (
	"fmt"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/node/http/api"
)

func schemaRoutes() []route {
	return []route{
		{path: "schemas", section: "schemas", page: schemasPage, needs: needs{"GET /v1/subjects"}},
		{path: "schema", section: "schemas", page: schemaPage, needs: needs{"GET /v1/subjects/{subject}"}},
		{path: "topic-schemas", section: "topics", page: topicSchemasPage, needs: needs{"GET /v1/subjects"}},
		{path: "schema-create", section: "schemas", action: createSchema, needs: needs{"POST /v1/subjects"}},
		{path: "schema-edit", section: "schemas", action: editSchema, needs: needs{"POST /v1/subjects/{subject}/versions"}},
		{path: "schema-level", section: "schemas", action: changeLevel, needs: needs{"PATCH /v1/subjects/{subject}"}},
	}
}

// switchedOff reports whether an error of /v1 means that the feature is not enabled.
func switchedOff(err error) bool { return api.Status(err) == http.StatusNotFound }

type subjectList struct {
	api.SubjectPage
	Off    bool
	Start  string // the command or the variable that turns the registry on
	Filter filter
	Pager  pager
}

func loadSubjects(r *request, topic string) (subjectList, error) {
	list := subjectList{Filter: r.filter("Filter by subject")}
	err := r.get(href(v1("subjects"), "topic", topic, "contains", r.param("q"), "after", r.param("after"), "limit", pageRows), &list.SubjectPage)
	if list.Off = switchedOff(err); list.Off {
		err = nil
	}
	list.Start = "chronik start --schemas true"
	if r.console.node.InImage() { // "true" would listen on the container's loopback interface
		list.Start = "CHRONIK_SCHEMAS=0.0.0.0:8081"
	}
	list.Pager = r.pagerAfter(list.Next, counted(list.Total, "subject"))
	return list, err
}

func schemasPage(r *request) (*page, error) {
	list, err := loadSubjects(r, "")
	p := &page{Title: "Schemas", Template: "schemas", Data: list}
	if !list.Off {
		p.Command = command("schema", "list")
		p.Buttons = []anchor{{Label: "Register a schema", URL: "schema-create", Tone: "primary"}}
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

type schemaView struct {
	api.SubjectDetail
	Text  []piece
	Cut   bool // Text or Lines are incomplete
	Lines []piece
	Rows  []api.SubjectVersion // the newest first
	Pager pager
}

func schemaPage(r *request) (*page, error) {
	subject := r.param("subject")
	if subject == "" {
		return nil, badField("subject", "required; choose one in the list of schemas")
	}
	var view schemaView
	if err := r.get(href(v1("subjects", subject), "version", r.param("version"), "from", r.param("from")), &view.SubjectDetail); err != nil {
		return nil, err
	}
	view.Text = colored(view.Selected.Type, human.Abridged(view.Schema, schemaShownBytes))
	view.Lines, view.Cut = diffLines(view.Diff)
	view.Cut = view.Cut || len(view.Schema) > schemaShownBytes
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
	if view.Mode == "READWRITE" && len(view.Schema) <= schemaShownBytes {
		edit := href("schema-edit", "subject", view.Subject, "version", view.Selected.Version)
		p.Buttons = []anchor{{Label: "Edit", URL: edit, Tone: "primary"}}
	}
	if view.Topic != "" {
		p.Buttons = append(p.Buttons, anchor{Label: "Produce an example", URL: href("produce", "topic", view.Topic)},
			anchor{Label: "Open the topic", URL: href("records", "topic", view.Topic)})
	}
	return p, nil
}

// Rule returns what the subject's level requires of a new version.
func (v schemaView) Rule() string { return levelRule(v.Compatibility) }

// Named returns the name of a version on the command line.
func (v schemaView) Named(version int32) string { return fmt.Sprint(v.Subject, "@", version) }

func (v schemaView) DiffCommand() string {
	names := []string{v.Named(v.From), v.Named(v.Selected.Version)}
	if strings.HasPrefix(v.Subject, "-") {
		names = slices.Insert(names, 0, "--")
	}
	return command(append([]string{"schema", "diff"}, names...)...)
}
