package console

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"net/http"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/human"
	"chronik/internal/base/shell"
	"chronik/internal/node/http/api"
)

// levels are the compatibility levels, each with the rule for a new version.
var levels = []option{
	{"BACKWARD", "it must read the records of the latest version"},
	{"BACKWARD_TRANSITIVE", "it must read the records of all versions"},
	{"FORWARD", "the latest version must read its records"},
	{"FORWARD_TRANSITIVE", "all versions must read its records"},
	{"FULL", "it and the latest version must read each other's records"},
	{"FULL_TRANSITIVE", "it and all versions must read each other's records"},
	{"NONE", "it is not checked"},
}

// levelRule returns what a compatibility level requires of a new version.
func levelRule(level string) string {
	if i := slices.IndexFunc(levels, func(o option) bool { return o.Value == level }); i >= 0 {
		return levels[i].Label
	}
	return "the registry's level applies"
}

// subjectForm returns the version in the parameters, and a form about its subject.
func subjectForm(r *request, title, verb string) (s api.SubjectDetail, f *form, err error) {
	if r.param("subject") == "" {
		return s, nil, badField("subject", "required; choose one in the list of schemas")
	}
	err = r.get(href(v1("subjects", r.param("subject")), "version", r.param("version")), &s)
	back := href("schema", "subject", s.Subject)
	return s, &form{
		Title: title, Verb: verb, Back: back,
		Crumbs: []anchor{{Label: "Schemas", URL: "schemas"}, {Label: s.Subject, URL: back}},
	}, err
}

func changeLevel(r *request) (*form, error) {
	s, f, err := subjectForm(r, "Change the compatibility level", "Change level")
	if err != nil {
		return nil, err
	}
	level := field{Name: "level", Label: "The rule for a new version", Kind: "select", Value: s.Compatibility, Required: true}
	for _, o := range append(slices.Clip(levels), option{Value: api.InheritLevel}) {
		level.Options = append(level.Options, option{o.Value, o.Value + ": " + levelRule(o.Value)})
	}
	f.Intro, f.Fields = "The level applies to versions that are registered from now on.", []field{level}
	f.Change = func() (change, error) {
		to := r.param("level")
		args := []string{"schema", "level", s.Subject, to}
		if strings.HasPrefix(s.Subject, "-") {
			args = slices.Insert(args, 2, "--")
		}
		return change{
			Method: http.MethodPatch, Path: v1("subjects", s.Subject), Body: api.SubjectChange{Compatibility: to},
			Command: command(args...), Did: "The level is now " + to + ".",
			Will: fmt.Sprintf("The level will change from %s to %s. The rule for a new version: %s.", s.Compatibility, to, levelRule(to)),
		}, nil
	}
	return f, nil
}

// schemaFields returns the inputs of a schema, with the values of a version.
func schemaFields(s api.SubjectDetail) []field {
	var references strings.Builder
	for _, ref := range s.References {
		fmt.Fprintf(&references, "%s=%s@%d\n", ref.Name, ref.Subject, ref.Version)
	}
	return []field{
		{
			Name: "type", Label: "Type", Kind: "select", Value: s.Selected.Type,
			Options: []option{{"AVRO", "Avro"}, {"JSON", "JSON Schema"}, {"PROTOBUF", "Protobuf"}},
		},
		{Name: "definition", Label: "Schema", Kind: "textarea", Value: s.Schema, Required: true},
		{
			Name: "references", Label: "References", Kind: "textarea", Value: references.String(),
			Help: "One NAME=SUBJECT@VERSION on each line, for the schemas that this one imports.",
		},
	}
}

func createSchema(r *request) (*form, error) {
	name := field{Name: "subject", Label: "Subject", Required: true, Help: "TOPIC-value for the values of a topic, or TOPIC-key."}
	return &form{
		Title: "Register a schema", Verb: "Register", Crumbs: []anchor{{Label: "Schemas", URL: "schemas"}},
		Fields: append([]field{name}, schemaFields(api.SubjectDetail{})...),
		Change: func() (change, error) { return registration(r, r.param("subject")) },
	}, nil
}

func editSchema(r *request) (*form, error) {
	s, f, err := subjectForm(r, "Edit the schema", "Save as a new version")
	if err != nil {
		return nil, err
	}
	if len(s.Schema) > schemaShownBytes {
		return nil, statusError(http.StatusConflict, "the schema is too large for a form: save it with `%s`, and register the changed file",
			commandOn("schema get", s.Subject))
	}
	f.Intro = fmt.Sprintf("This is a copy of version %d. The preview checks it by the level %s: %s.",
		s.Selected.Version, s.Compatibility, levelRule(s.Compatibility))
	f.Fields = schemaFields(s)
	f.Change = func() (change, error) {
		c, err := registration(r, s.Subject)
		if s.Latest.Version > s.Selected.Version {
			c.Will += fmt.Sprintf(" You have edited version %d, but the latest is version %d: "+
				"check below that you drop nothing that was added since.", s.Selected.Version, s.Latest.Version)
			f.Danger = true
		}
		return c, err
	}
	return f, nil
}

// registered is the data of the template "schema-registered".
type registered struct {
	api.ResultView
	Lines []piece `json:"-"`
	Cut   bool    `json:"-"`
}

// registration returns the change that adds the schema in schemaFields to a subject.
func registration(r *request, subject string) (change, error) {
	body := api.NewSchema{Schema: strings.ReplaceAll(r.param("definition"), "\r\n", "\n"), Type: cmp.Or(r.param("type"), "AVRO")}
	flags := []string{"--type", strings.ToLower(body.Type)}
	for line := range strings.Lines(r.param("references")) {
		if line = strings.TrimSpace(line); line == "" {
			continue
		}
		name, target, _ := strings.Cut(line, "=")
		at := strings.LastIndexByte(target, '@')
		version, err := strconv.ParseInt(target[at+1:], 10, 32)
		if name == "" || at < 1 || err != nil {
			return change{}, badField("references", "want NAME=SUBJECT@VERSION, not %q", human.Abridged(line, 80))
		}
		body.References = append(body.References, api.SubjectReference{Name: name, Subject: target[:at], Version: int32(version)})
		flags = append(flags, "--reference", line)
	}
	result := new(registered)
	return change{
		Run: func(dryRun bool) error {
			err := r.send(http.MethodPost, href(v1("subjects", subject, "versions"), "dry_run", dryRun), body, result)
			if status := api.Status(err); status == http.StatusBadRequest || status == http.StatusConflict {
				return &fieldError{"definition", err}
			} else if err == nil && result.Registered != nil {
				result.Lines, result.Cut = diffLines(result.Registered.Diff)
			}
			return err
		},
		Result: result, Details: "schema-registered", Command: registerCommand(subject, body.Schema, flags),
		Shown: func() any { return result.Registered },
		Outcome: func(dryRun bool) *outcome {
			if v := result.Registered; v != nil && !v.Added {
				return unchanged(dryRun, fmt.Sprintf("The subject already has this schema as version %d.", v.Version))
			}
			return nil
		},
		Will: "The registry accepts the schema.", Did: "The schema is registered.",
		Next: anchor{Label: "Open the subject", URL: href("schema", "subject", subject)},
	}, nil
}

// commandSchemaBytes is the size up to which a command contains its schema.
const commandSchemaBytes = 2 << 10

func registerCommand(subject, text string, flags []string) string {
	var compact bytes.Buffer
	if json.Compact(&compact, []byte(text)) == nil {
		text = compact.String()
	}
	pipe, file := `printf '%s\n' `+shell.Word(strings.TrimSpace(text))+" | ", "-"
	if len(text) > commandSchemaBytes || strings.Contains(text+subject, "\x00") {
		pipe, file = "", "FILE"
	}
	if strings.HasPrefix(subject, "-") {
		return pipe + command(slices.Concat([]string{"schema", "register"}, flags, []string{"--", subject, file})...)
	}
	return pipe + command(append([]string{"schema", "register", subject, file}, flags...)...)
}

// withExamples wraps the form for producing. It fills in an example for a key or value that has a
// schema, unless the URL says how to fill the form.
func withExamples(describe func(*request) (*form, error)) func(*request) (*form, error) {
	return func(r *request) (*form, error) {
		f, err := describe(r)
		if err != nil || r.Method == http.MethodPost || len(r.Form) > 1 {
			return f, err
		}
		for i := range f.Fields {
			part := &f.Fields[i]
			encoded := func(other field) bool { return other.Name == part.Name+"_format" && other.Value == "schema" }
			if !slices.ContainsFunc(f.Fields, encoded) {
				continue
			}
			subject := r.param("topic") + "-" + part.Name
			example := load[api.ExampleView](r, v1("subjects", subject, "example"))
			if example.Err != nil {
				part.Help = sentence(example.Err)
				continue
			}
			part.Value = example.Value.Example
			var indented bytes.Buffer
			if part.Kind == "textarea" && json.Indent(&indented, []byte(part.Value), "", "  ") == nil && indented.Len() <= schemaShownBytes {
				part.Value = indented.String()
			}
			part.Help = strings.TrimSpace(fmt.Sprintf("An example of %s, version %d. %s", subject, example.Value.Version, part.Help))
		}
		return f, nil
	}
}
