package state

import (
	"cmp"
	"encoding/json"
	"maps"
	"math"
	"path/filepath"
	"slices"
	"strings"

	"go.yaml.in/yaml/v3"

	"chronik/internal/base/lists"
	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
)

// defaultContext is the registry's name for the context whose scope is "".
const defaultContext = ":.:"

// verbatimSetting marks settings whose rules are not checked. An import copies the invalid rules of
// another registry, and an export marks them, so that apply reads them back and still refuses a
// mistake in a rule that a person wrote.
const verbatimSetting = "verbatim"

// knownTypes are the types that a file may spell in any case. "" stands for Avro.
var knownTypes = []schema.Type{"", schema.Avro, schema.Protobuf, schema.JSON}

func (r *reader) subjects(v value) map[string]Subject {
	subjects := map[string]Subject{}
	for _, e := range r.entries(v) {
		scope := schemas.Qualify(schemas.DefaultContext, e.name)
		f := r.fields(e.value, "compatibility", "mode", "settings", "versions")
		s := Subject{Place: e.Place, Settings: map[string]any{}, Mode: schemas.Mode(strings.ToUpper(r.name(f["mode"])))}
		if settings := r.object(f["settings"]); settings != nil {
			_ = json.Unmarshal(settings, &s.Settings) // settings is always a JSON object
		}
		if level := r.name(f["compatibility"]); level != "" {
			s.Settings[LevelSetting] = strings.ToUpper(level)
		}
		var err error
		if s.Settings, err = checkSettings(scope, s.Settings, s.Mode); err != nil {
			r.fail(e.value, "%v", err)
		}
		for _, item := range r.items(f["versions"]) {
			next := r.version(item, scope)
			if n := len(s.Versions); n > 0 && next.ID != 0 {
				if last := s.Versions[n-1]; last.ID == 0 || last.Version.Version >= next.Version.Version {
					r.fail(item, "versions with numbers come first, in ascending order")
				}
			}
			s.Versions = append(s.Versions, next)
		}
		_, name := schemas.Split(scope)
		switch first, twice := subjects[scope]; {
		case e.name == "":
			r.fail(e.value, "the name of the subject is empty")
		case twice:
			r.fail(e.value, "already given in line %d", first.Line)
		case name == "" && len(s.Versions) > 0:
			r.fail(e.value, "a context has no versions; name a subject")
		}
		subjects[scope] = s
	}
	return subjects
}

// checkSettings returns the settings as the registry stores them. It accepts invalid rules if the
// settings are marked as verbatim.
func checkSettings(scope string, settings map[string]any, mode schemas.Mode) (map[string]any, error) {
	verbatim := settings[verbatimSetting] == true
	if verbatim {
		delete(settings, verbatimSetting)
	}
	stored, err := schemas.CheckSettings(scope, settings, mode)
	if verbatim && invalidRules(err) {
		_, err = schemas.CheckSettings(scope, nil, mode) // the first call stopped at the rules, before it checked the mode
	}
	return stored, err
}

func invalidRules(err error) bool {
	return err != nil && schemas.CodeOf(err) == schemas.InvalidRuleSet
}

func (r *reader) version(v value, name string) Version {
	before := r.failures
	f := r.fields(v, "file", "schema", "type", "references", "metadata", "rule-set", "version", "id", "deleted")
	s := subject.Version{
		Subject: name, Type: schema.Type(strings.ToUpper(r.name(f["type"]))), Text: r.name(f["schema"]),
		Metadata: r.object(f["metadata"]), RuleSet: r.object(f["rule-set"]), Deleted: r.flag(f["deleted"]),
		Version: int32(r.count(f["version"], math.MaxInt32)), ID: int32(r.count(f["id"], math.MaxInt32)),
	}
	// A version with an ID is stored as another registry had it. It may have the type of a plug-in,
	// or refer to a version that does not exist, such as -1.
	imported := s.ID != 0 && s.Text != ""
	known := slices.Contains(knownTypes, s.Type)
	if !known {
		s.Type = schema.Type(f["type"].Value)
	}
	for _, item := range r.items(f["references"]) {
		f := r.fields(item, "name", "subject", "version")
		if len(f) < 3 {
			r.fail(item, "want name, subject and version")
		}
		s.References = append(s.References, r.reference(f, imported))
	}
	switch file := r.name(f["file"]); {
	case r.failures > before:
	case !known && !imported:
		r.fail(f["type"], "want avro, protobuf or json, not %s", describe(f["type"]))
	case (file == "") == (s.Text == ""):
		r.fail(v, "want either file or schema")
	case (s.ID == 0) != (s.Version == 0), s.Deleted && s.ID == 0:
		r.fail(v, "give both version and id, or neither; a deleted version needs both")
	case file != "":
		r.schemaFile(f["file"], &s)
	}
	s.Type = cmp.Or(s.Type, schema.Avro)
	return Version{v.Place, s}
}

func (r *reader) reference(f map[string]value, imported bool) schemas.Reference {
	if !imported {
		return schemas.Reference{Name: r.name(f["name"]), Subject: r.name(f["subject"]), Version: int32(r.count(f["version"], math.MaxInt32))}
	}
	name, _ := r.text(f["name"])
	target, _ := r.text(f["subject"])
	version, _ := r.integer(f["version"])
	if version != int64(int32(version)) {
		r.fail(f["version"], "%d is out of range", version)
	}
	return schemas.Reference{Name: name, Subject: target, Version: int32(version)}
}

func (r *reader) schemaFile(v value, s *subject.Version) {
	path := v.Value
	if !filepath.IsAbs(path) {
		path = filepath.Dir(r.file) + string(filepath.Separator) + path
	}
	if s.Type == "" && !subject.IsFile(path) {
		r.fail(v, "the name does not say the schema's type: end it with .avsc, .proto or .json, or give type")
		return
	}
	if r.schemaBytes > BytesMax {
		return // the error has already been reported
	}
	r.files = append(r.files, path)
	read, err := subject.Read(path, nil, s.Type)
	if r.schemaBytes += len(read.Text); err != nil {
		r.fail(v, "%v", err)
	} else if r.schemaBytes > BytesMax {
		r.fail(v, "the files of the schemas have more than %d MiB; split the file", BytesMax>>20)
	}
	s.Type, s.Text = read.Type, read.Text
}

// object reads a text with a JSON object; nil if the field is absent or wrong.
func (r *reader) object(v value) json.RawMessage {
	if v.Node == nil {
		return nil
	}
	var object map[string]any
	if v.Kind != yaml.ScalarNode || json.Unmarshal([]byte(v.Value), &object) != nil || object == nil {
		r.fail(v, `want a JSON object in quotes, such as '{"name": true}'`)
		return nil
	}
	return json.RawMessage(v.Value)
}

func subjectsNode(subjects map[string]Subject) *yaml.Node {
	all := mapping()
	for _, scope := range slices.Sorted(maps.Keys(subjects)) {
		s, m := subjects[scope], put(all, cmp.Or(scope, defaultContext), mapping())
		others := maps.Clone(s.Settings)
		if level, ok := others[LevelSetting].(string); ok {
			put(m, "compatibility", text(level))
			delete(others, LevelSetting)
		}
		if s.Mode != "" {
			put(m, "mode", text(string(s.Mode)))
		}
		if _, err := schemas.CheckSettings(scope, others, ""); invalidRules(err) {
			others[verbatimSetting] = true
		}
		if len(others) > 0 {
			encoded, _ := json.Marshal(others) // values that were decoded from JSON always encode
			put(m, "settings", text(string(encoded)))
		}
		if len(s.Versions) > 0 {
			list := put(m, "versions", &yaml.Node{Kind: yaml.SequenceNode})
			list.Content = lists.Map(s.Versions, func(v Version) *yaml.Node { return versionNode(v.Version) })
		}
	}
	return all
}

func versionNode(v subject.Version) *yaml.Node {
	m := mapping()
	if v.ID != 0 {
		put(m, "version", plain(v.Version))
		put(m, "id", plain(v.ID))
	}
	if v.Deleted {
		put(m, "deleted", plain(true))
	}
	if name := string(v.Type); slices.Contains(knownTypes, v.Type) {
		put(m, "type", text(strings.ToLower(name)))
	} else {
		put(m, "type", text(name))
	}
	if len(v.References) > 0 {
		list := put(m, "references", &yaml.Node{Kind: yaml.SequenceNode})
		for _, r := range v.References {
			reference := mapping()
			put(reference, "name", text(r.Name))
			put(reference, "subject", text(r.Subject))
			put(reference, "version", plain(r.Version))
			list.Content = append(list.Content, reference)
		}
	}
	for i, object := range []json.RawMessage{v.Metadata, v.RuleSet} {
		if object != nil && string(object) != "null" {
			put(m, []string{"metadata", "rule-set"}[i], text(string(object)))
		}
	}
	put(m, "schema", text(v.Text))
	return m
}
