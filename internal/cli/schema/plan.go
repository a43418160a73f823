package schema

import (
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"reflect"
	"slices"

	"chronik/internal/cli/subject"
	"chronik/internal/coord/schemas"
	"chronik/internal/coord/schemas/schema"
	"chronik/internal/coord/schemas/serde"
)

type versionKey struct {
	subject string
	version int32
}

type idKey struct {
	context string
	id      int32
}

func contextOf(scope string) string {
	context, _ := schemas.Split(scope)
	return context
}

func isContext(scope string) bool {
	_, name := schemas.Split(scope)
	return name == ""
}

func keyOf(v subject.Version) versionKey { return versionKey{v.Subject, v.Version} }

func idOf(v subject.Version) idKey { return idKey{contextOf(v.Subject), v.ID} }

func targetOf(v subject.Version, r schemas.Reference) versionKey {
	return versionKey{schemas.Qualify(contextOf(v.Subject), r.Subject), r.Version}
}

// content is the content of a schema registry, indexed by subject and version, and by schema ID.
type content struct {
	*snapshot
	versions map[versionKey]subject.Version
	ids      map[idKey]subject.Version
	sources  map[versionKey]*schema.Source
}

func contentOf(s *snapshot) *content {
	c := &content{s, map[versionKey]subject.Version{}, map[idKey]subject.Version{}, map[versionKey]*schema.Source{}}
	for _, v := range s.Versions {
		c.versions[keyOf(v)], c.ids[idOf(v)] = v, v
	}
	return c
}

// source returns the text of a version with its references. Parsing refuses missing and circular
// ones.
func (c *content) source(key versionKey) *schema.Source {
	v, ok := c.versions[key]
	if ok && c.sources[key] == nil {
		s := &schema.Source{Type: v.Type, Text: v.Text, Stored: true}
		c.sources[key] = s
		for _, r := range v.References {
			s.References = append(s.References, schema.Reference{Name: r.Name, Source: c.source(targetOf(v, r))})
		}
	}
	return c.sources[key]
}

// same reports whether a version of c and a version of other have the same schema. Registries
// differ in the layout that they store.
func (c *content) same(a subject.Version, other *content, b subject.Version) bool {
	sameTarget := func(x, y schemas.Reference) bool { return x.Name == y.Name && targetOf(a, x) == targetOf(b, y) }
	if a.Type != b.Type || !slices.EqualFunc(a.References, b.References, sameTarget) ||
		!decoded[schemas.Metadata](a.Metadata).Equal(decoded[schemas.Metadata](b.Metadata)) ||
		!decoded[schemas.RuleSet](a.RuleSet).Equal(decoded[schemas.RuleSet](b.RuleSet)) {
		return false
	}
	if a.Text == b.Text {
		return true
	}
	x, errX := serde.Parse(c.source(keyOf(a)))
	y, errY := serde.Parse(other.source(keyOf(b)))
	if errX != nil || errY != nil {
		return false
	}
	idX, idY := x.Identity(), y.Identity()
	return idX.Plain == idY.Plain && idX.Indexes == idY.Indexes
}

// decoded returns the metadata or the rules of a version. The result is empty if they are absent,
// or so malformed that the registry will refuse them.
func decoded[T any](text json.RawMessage) *T {
	value := new(T)
	if json.Unmarshal(text, value) != nil {
		return new(T)
	}
	return value
}

// plan lists the changes that make the target registry (to) hold the content of the source (from).
type plan struct {
	from, to *content

	add       []subject.Version   // versions to add, each after the versions that it refers to
	hide      []subject.Version   // versions to soft-delete, each before the versions that it refers to
	settings  map[string]settings // the final settings of each scope that the import writes to
	changed   []string            // scopes whose settings change
	present   int                 // number of versions that the target already has
	conflicts []string
	verbatim  bool                  // the value of schemas.Request.Verbatim in the import's requests
	unparsed  map[versionKey]error  // versions that cannot be parsed, with the error; see findUnparsed
	tooLarge  map[versionKey]string // why a version is not copied; it does not block the others
}

func (p *plan) conflict(format string, args ...any) {
	p.conflicts = append(p.conflicts, fmt.Sprintf(format, args...))
}

// findUnparsed records in p.unparsed the schema versions of the source that chronik cannot parse.
// taken says whether the target registry accepts such schemas; only the built-in one is known to.
// If it does not, each such version that it lacks is a conflict.
func (p *plan) findUnparsed(taken bool) {
	p.unparsed = map[versionKey]error{}
	byID := map[idKey]error{}
	for _, v := range p.from.Versions {
		err, parsed := byID[idOf(v)]
		if !parsed {
			_, err = serde.Parse(p.from.source(keyOf(v)))
			byID[idOf(v)] = err
		}
		if _, exists := p.to.versions[keyOf(v)]; err != nil && !taken && !exists {
			p.conflict("%v cannot be read: %v", v, err)
		}
		p.unparsed[keyOf(v)] = err
	}
}

// newPlan compares two registries.
func newPlan(from, to *snapshot, withSettings, verbatim bool) *plan {
	p := &plan{from: contentOf(from), to: contentOf(to), settings: map[string]settings{}, verbatim: verbatim}
	p.tooLarge = map[versionKey]string{}
	maps.Copy(p.tooLarge, from.unread)
	done := map[versionKey]bool{}
	var visit func(subject.Version)
	visit = func(v subject.Version) {
		if finished, begun := done[keyOf(v)]; begun {
			if !finished && !verbatim {
				p.conflict("%v refers to itself", v)
			}
			return
		}
		done[keyOf(v)] = false
		for _, r := range v.References {
			if target, ok := p.from.versions[targetOf(v, r)]; ok {
				visit(target)
			} else if _, present := p.to.versions[keyOf(v)]; !present && !verbatim && p.tooLarge[targetOf(v, r)] == "" {
				p.conflict("%v refers to %s@%d, which the source lacks", v, r.Subject, r.Version)
			}
		}
		done[keyOf(v)] = true
		p.planVersion(v)
	}
	for _, v := range from.Versions {
		visit(v)
	}
	slices.Reverse(p.hide)
	p.planSettings(withSettings)
	return p
}

func (p *plan) planVersion(v subject.Version) {
	old, exists := p.to.versions[keyOf(v)]
	holder, taken := p.to.ids[idOf(v)]
	twin := p.from.ids[idOf(v)]
	switch {
	case v.Subject == "" || v.Version < 1 || v.ID < 0 || v.Text == "":
		p.conflict("%v lacks its subject, version, ID or text", v)
	case !p.from.same(v, p.from, twin):
		p.conflict("%v and %v have the ID %d in the source, but different schemas", v, twin, v.ID)
	case exists && old.ID != v.ID:
		p.conflict("%v has the ID %d in the source, and %d here", v, v.ID, old.ID)
	case taken && !p.from.same(v, p.to, holder):
		p.conflict("%v has the ID %d, which here is another schema, that of %v", v, v.ID, holder)
	case exists && old.Deleted && !v.Deleted:
		p.conflict("%v is deleted here, but not in the source", v)
	case (!exists || v.Deleted && !old.Deleted) && p.to.Settings[v.Subject].isAlias():
		p.conflict("%v would be written to another subject, of which %s is an alias here", v, v.Subject)
	case exists:
		p.present++
	default:
		if taken { // the target registry has this ID already, and accepts only its own text for it
			twin = holder
		}
		v.Text, v.References = twin.Text, twin.References
		p.add = append(p.add, v)
	}
	if v.Deleted && !old.Deleted {
		p.hide = append(p.hide, v)
	}
}

// planSettings copies the settings of the source's subjects and contexts to the target. A subject
// that an interrupted import has left in the mode IMPORT is taken out of that mode.
func (p *plan) planSettings(withSettings bool) {
	scopes, foreign := map[string]bool{}, map[string]string{}
	for _, v := range p.from.Versions {
		scopes[v.Subject] = true
	}
	for _, v := range p.to.Versions {
		if !scopes[v.Subject] {
			foreign[schemas.Qualify(contextOf(v.Subject), "")], foreign[allContexts] = v.Subject, v.Subject
		}
	}
	for scope := range p.from.Settings {
		scopes[scope] = scopes[scope] || withSettings
	}
	written := map[string]bool{}
	for _, v := range slices.Concat(p.add, p.hide) {
		written[v.Subject] = true
	}
	for _, scope := range slices.Sorted(maps.Keys(scopes)) {
		have, want := p.to.Settings[scope], p.from.Settings[scope]
		if !withSettings {
			if want = have; have.Mode == schemas.Import {
				want.Mode = ""
			}
		}
		if isContext(scope) { // keep the settings that the source does not report
			if want.Mode = cmp.Or(want.Mode, have.Mode); want.Config == nil {
				want.Config = have.Config
			}
		}
		differs := scopes[scope] && (want.Mode != have.Mode || !reflect.DeepEqual(want.Config, have.Config))
		if differs && foreign[scope] != "" {
			p.conflict("%s has other settings in the source, which would also hold for %s; "+
				"--schemas-only copies no settings", describe(scope), foreign[scope])
		}
		if differs {
			p.changed = append(p.changed, scope)
		}
		if differs || written[scope] {
			p.settings[scope] = want
		}
	}
	// The API does not say whether the default context inherits its settings, so set them on it
	// explicitly.
	if _, planned := p.settings[""]; !planned && slices.Contains(p.changed, allContexts) {
		p.settings[""] = p.to.Settings[""]
	}
	p.planLocks(withSettings)
}

// planLocks handles contexts that are read-only in the target. If an earlier import has copied that
// mode from the source, this one lifts it while it writes. Otherwise the mode is a conflict.
func (p *plan) planLocks(withSettings bool) {
	locked := map[string]bool{}
	for scope := range p.settings {
		for _, above := range []string{schemas.Qualify(contextOf(scope), ""), allContexts} {
			locked[above] = isReadOnly(p.to.Settings[above].Mode)
		}
	}
	for _, scope := range slices.Sorted(maps.Keys(locked)) {
		have := p.to.Settings[scope]
		_, planned := p.settings[scope]
		switch {
		case !locked[scope]:
		case !withSettings || p.from.Settings[scope].Mode != have.Mode:
			p.conflict("%s is in the mode %s here; set the mode READWRITE", describe(scope), have.Mode)
		case !planned:
			p.settings[scope] = have
		}
	}
}

func isReadOnly(m schemas.Mode) bool { return m == schemas.ReadOnly || m == schemas.ReadOnlyOverride }

func describe(scope string) string {
	switch {
	case scope == "":
		return "the default context"
	case isContext(scope):
		return "context " + contextOf(scope)
	}
	return scope
}
