package console

import (
	"cmp"
	"crypto/rand"
	"net/http"
	"slices"
	"strings"

	"chronik/internal/base/shell"
	"chronik/internal/node/http/api"
)

// form describes an action. Its target, such as the topic, is in the URL's query, which stays the
// same through all steps.
type form struct {
	Title  string
	Intro  string
	Crumbs []anchor
	Back   string // the URL that "Cancel" leads to, and by default the link on the result page
	Verb   string // the label of the button that makes the change
	Danger bool   // the change destroys something
	Harms  bool   // if set, the dry run warns when the topic is internal
	Retype string // a name that the visitor must type to confirm
	// Direct skips the dry run. A form with a password is always direct, because the confirmation
	// would have to contain the password.
	Direct bool
	// Fields may be empty; the action then starts with its dry run.
	Fields []field
	// Change builds the change from the values of the fields, which it reads with request.param.
	Change func() (change, error)
}

// field is an input of a form.
type field struct {
	Name, Label string
	Kind        string // "text" (the default), "number", "time", "password", "textarea", "select" or "checkbox"
	Value       string // the initial value, unless the URL has one; "true" for a checked checkbox
	Options     []option
	Placeholder string
	Help        string
	Required    bool
	Exact       bool // keep the white space around a text of one line
	Invalid     bool // set by runAction
}

// option is a choice of a select, or a suggestion for a text.
type option struct{ Value, Label string }

// change is a request to /v1 that an action makes, first with dry_run=true.
type change struct {
	Method, Path string
	Body         any
	// Result is a pointer for the response; by default a *api.ResultView.
	Result any
	// Run replaces the request, for a change that needs several. Run fills Result.
	Run func(dryRun bool) error
	// Previewed holds values from the dry run. Run sets them, and the confirmation posts them back.
	Previewed map[string]string
	// Shown returns the facts in a dry run's Result on which the visitor's decision rests. A
	// confirmation repeats the dry run, and is applied only if they are the same. Leave out what
	// changes all the time, such as numbers of records. form.Change must return a new Result.
	Shown func() any
	// Outcome judges Result. It returns nil if Will or Did is true of it.
	Outcome func(dryRun bool) *outcome

	Command   string // the equivalent command line; see command
	Will, Did string // one sentence each, for the dry run and for the result
	Details   string // a template that shows more after the dry run and the change; it gets Result
	Next      anchor // the link on the result page; by default form.Back
}

// The steps of an action. The button that the visitor presses names the next step.
const (
	stepForm    = "form"
	stepPreview = "preview"
	stepApply   = "apply"
)

// actionView is the data of the templates of an action.
type actionView struct {
	*form
	URL      string
	ReadOnly string
	Err      error
	Planned  change
	Outcome  *outcome
	Topic    api.TopicView // the topic that the action applies to, if any
	// Basis and Once are hidden fields of the confirmation; see checkConfirmation.
	Basis, Once string
}

func runAction(r *request, describe func(*request) (*form, error)) (*page, error) {
	f, err := describe(r)
	if err != nil {
		return nil, err
	}
	f.Back = cmp.Or(f.Back, r.section, "./")
	f.fill(r)
	view := &actionView{form: f, URL: r.with(), ReadOnly: r.visitor.ReadOnly(), Once: rand.Text()}
	p := &page{Title: f.Title, Subtitle: f.Intro, Crumbs: f.Crumbs, Template: "action-form", Data: view}

	step := cmp.Or(r.PostForm.Get("step"), stepForm) // only a POST has a PostForm
	if step == stepForm && len(f.Fields) == 0 && !f.Direct {
		step = stepPreview
	}
	if step != stepPreview && step != stepApply {
		return p, nil
	}
	if view.Planned, view.Err = f.plan(r); view.Err == nil && view.ReadOnly != "" {
		if step == stepApply {
			p.Status = http.StatusForbidden
		}
		return p, nil // the page still shows the command, which the visitor may be able to run
	}
	if view.Err == nil {
		view.Topic = subjectOf(r, f)
		step = view.perform(r, step)
	} else {
		step = stepForm
	}
	if view.Err != nil {
		p.Status, view.Err = statusOf(view.Err), f.explain(view.Err)
	}
	if step == stepForm {
		return p, nil
	}
	if view.Planned.Outcome != nil {
		view.Outcome = view.Planned.Outcome(step == stepPreview)
	}
	end := "action-next"
	p.Subtitle, p.Template = "", "action-result"
	if step == stepPreview {
		p.Template, end = "action-preview", "action-confirm"
	}
	p.more = []fragment{{view.Planned.Details, view.Planned.Result}, {end, view}}
	return p, nil
}

// perform makes the dry run or the change, and returns the step to show: the form after a failure,
// and a new dry run after a confirmation that must not be applied. v.Err then says why.
func (v *actionView) perform(r *request, step string) string {
	// Whether a dry run is out of date may show only in its result, so repeat it first.
	rehearse := step == stepPreview || v.Planned.Shown != nil && r.PostForm.Has("basis")
	if rehearse {
		if v.Err = v.Planned.run(r, true); v.Err != nil {
			return stepForm
		}
	}
	v.Basis = v.basis(rehearse)
	if step == stepPreview {
		return stepPreview
	}
	if v.Err = checkConfirmation(r, v); v.Err != nil {
		if v.Direct {
			return stepForm
		}
		if rehearse {
			return stepPreview
		}
		if err := v.Planned.run(r, true); err != nil {
			v.Err = err
			return stepForm
		}
		v.Basis = v.basis(true)
		return stepPreview
	}
	if rehearse { // start with an empty result
		v.Planned, v.Err = v.plan(r)
	}
	if v.Err == nil {
		v.Err = v.Planned.run(r, false)
	}
	if v.Err != nil {
		return stepForm
	}
	return stepApply
}

// fill sets the form's fields to the values in the request.
func (f *form) fill(r *request) {
	for i := range f.Fields {
		field := &f.Fields[i]
		switch {
		case field.Kind == "password":
			f.Direct = true
		case r.Method == http.MethodPost:
			field.Value = r.PostForm.Get(field.Name)
			if field.Kind != "textarea" && !field.Exact {
				field.Value = trimmed(field.Value)
			}
			r.Form[field.Name] = []string{field.Value} // an unchecked box overrides the URL
		case r.Form.Has(field.Name):
			field.Value = r.param(field.Name)
		}
	}
}

func (f *form) plan(r *request) (change, error) {
	for _, field := range f.Fields {
		if field.Required && strings.TrimSpace(r.param(field.Name)) == "" {
			return change{}, badField(field.Name, "required")
		}
	}
	c, err := f.Change()
	if err != nil {
		return change{}, orStatus(err, http.StatusBadRequest)
	}
	if c.Result == nil {
		c.Result = new(api.ResultView)
	}
	if c.Next.URL == "" {
		c.Next = anchor{Label: "Continue", URL: f.Back}
	}
	return c, nil
}

func (c change) run(r *request, dryRun bool) error {
	switch {
	case c.Run != nil:
		return c.Run(dryRun)
	case dryRun:
		return r.send(c.Method, href(c.Path, "dry_run", true), c.Body, c.Result)
	}
	return r.send(c.Method, c.Path, c.Body, c.Result)
}

// command returns a command line of chronik that can be pasted into a shell; "" if there is
// none for the arguments.
func command(args ...string) string {
	words := []string{"chronik"}
	for _, arg := range args {
		if strings.Contains(arg, "\x00") { // the command would apply to the name before the NUL
			return ""
		}
		words = append(words, shell.Word(arg))
	}
	return strings.Join(words, " ")
}

// commandOn is like command for a subcommand, such as "topic delete", with a name as its argument.
// A name that looks like a flag comes last, after "--".
func commandOn(subcommand, name string, flags ...string) string {
	if strings.HasPrefix(name, "-") {
		return command(slices.Concat(strings.Fields(subcommand), flags, []string{"--", name})...)
	}
	return command(slices.Concat(strings.Fields(subcommand), []string{name}, flags)...)
}
