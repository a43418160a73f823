package schemas

import (
	"cmp"
	"maps"
	"reflect"
	"slices"

	"chronik/internal/base/lists"
)

// This file has the metadata and the rules of data contracts. The registry stores, inherits and
// merges them; clients run the rules.

// Metadata are tags by the path of a field, and properties of a schema.
type Metadata struct {
	Tags       map[string][]string `json:"tags,omitempty"`
	Properties map[string]string   `json:"properties,omitempty"`
	Sensitive  []string            `json:"sensitive,omitempty"`
}

// versionProperty holds the number of the version, if a client has asked for a certain one.
const versionProperty = "confluent:version"

// RuleSet has the data contract rules of a schema, each list in the order in which they run.
type RuleSet struct {
	MigrationRules []Rule `json:"migrationRules,omitempty"`
	DomainRules    []Rule `json:"domainRules,omitempty"`
	EncodingRules  []Rule `json:"encodingRules,omitempty"`
	EnableAt       string `json:"enableAt,omitempty"`
}

// Rule is a condition or a transformation.
type Rule struct {
	Name      string            `json:"name,omitempty"`
	Doc       string            `json:"doc,omitempty"`
	Kind      string            `json:"kind,omitempty"`
	Mode      string            `json:"mode,omitempty"`
	Type      string            `json:"type,omitempty"`
	Tags      []string          `json:"tags,omitempty"`
	Params    map[string]string `json:"params,omitempty"`
	Expr      string            `json:"expr,omitempty"`
	OnSuccess string            `json:"onSuccess,omitempty"`
	OnFailure string            `json:"onFailure,omitempty"`
	Disabled  bool              `json:"disabled"`
}

// merge returns m with the entries of over added. Sets are sorted and empty collections are nil, so
// that equal metadata are deeply equal.
func (m *Metadata) merge(over *Metadata) *Metadata {
	if m == nil && over == nil {
		return nil
	}
	m, over = cmp.Or(m, &Metadata{}), cmp.Or(over, &Metadata{})
	merged := &Metadata{union(m.Tags, over.Tags), union(m.Properties, over.Properties), lists.Set(m.Sensitive, over.Sensitive)}
	for path, tags := range merged.Tags {
		merged.Tags[path] = append([]string{}, lists.Set(tags)...)
	}
	return merged
}

func (m *Metadata) property(name string) string {
	if m == nil {
		return ""
	}
	return m.Properties[name]
}

// withoutVersion returns the metadata without versionProperty; never nil.
func (m *Metadata) withoutVersion() *Metadata {
	rest := m.merge(&Metadata{})
	delete(rest.Properties, versionProperty)
	return rest.merge(nil)
}

// Equal reports whether the registry would store two sets of metadata identically. Either may be
// nil.
func (m *Metadata) Equal(other *Metadata) bool {
	return reflect.DeepEqual(m.merge(&Metadata{}), other.merge(&Metadata{}))
}

// Equal reports whether two sets have the same rules once their defaults, such as the kind
// TRANSFORM, are filled in. Either may be nil.
func (r *RuleSet) Equal(other *RuleSet) bool {
	return reflect.DeepEqual(r.merge(&RuleSet{}), other.merge(&RuleSet{}))
}

// merge returns the rules of r whose names are not in over, followed by the rules of over.
func (r *RuleSet) merge(over *RuleSet) *RuleSet {
	if r == nil && over == nil {
		return nil
	}
	r, over = cmp.Or(r, &RuleSet{}), cmp.Or(over, &RuleSet{})
	return &RuleSet{
		mergeRules(r.MigrationRules, over.MigrationRules), mergeRules(r.DomainRules, over.DomainRules),
		mergeRules(r.EncodingRules, over.EncodingRules), cmp.Or(over.EnableAt, r.EnableAt),
	}
}

func mergeRules(rules, over []Rule) (merged []Rule) {
	replaced := map[string]bool{}
	for _, r := range over {
		replaced[r.Name] = true
	}
	kept := slices.DeleteFunc(slices.Clone(rules), func(r Rule) bool { return replaced[r.Name] })
	for _, r := range append(kept, over...) {
		r.Kind, r.Mode = cmp.Or(r.Kind, "TRANSFORM"), cmp.Or(r.Mode, "WRITEREAD")
		r.Tags, r.Params = lists.Set(r.Tags), union(r.Params, nil)
		merged = append(merged, r)
	}
	return merged
}

// Check refuses rules that clients cannot read, or that Confluent's registry could not load from a
// copy of the topic.
func (r *RuleSet) Check() error {
	if r = r.merge(nil); r == nil {
		return nil
	}
	if places := []string{"", "ALL", "CLIENT", "GATEWAY", "SERVER", "NONE"}; !slices.Contains(places, r.EnableAt) {
		return InvalidRuleSet.With("enableAt is %.40q; want one of %v.", r.EnableAt, places[1:])
	}
	names := map[string]bool{}
	for i, rule := range slices.Concat(r.MigrationRules, r.DomainRules, r.EncodingRules) {
		modes := []string{"WRITE", "READ", "WRITEREAD"}
		if i < len(r.MigrationRules) {
			modes = []string{"UPGRADE", "DOWNGRADE", "UPDOWN"}
		}
		switch {
		case rule.Name == "" || rule.Type == "":
			return InvalidRuleSet.With("Each rule needs a name and a type.")
		case names[rule.Name]:
			return InvalidRuleSet.With("Two rules have the name %.80q.", rule.Name)
		case rule.Kind != "TRANSFORM" && rule.Kind != "CONDITION":
			return InvalidRuleSet.With("Rule %.80q has the kind %.40q; want TRANSFORM or CONDITION.", rule.Name, rule.Kind)
		case !slices.Contains(modes, rule.Mode):
			return InvalidRuleSet.With("Rule %.80q has the mode %.40q; want one of %v.", rule.Name, rule.Mode, modes)
		}
		names[rule.Name] = true
	}
	return nil
}

func (m *Metadata) appendHashed(b []byte) []byte {
	if m == nil {
		return b
	}
	b = append(b, 1)
	for _, path := range slices.Sorted(maps.Keys(m.Tags)) {
		b = appendAll(append(b, path...), m.Tags[path]...)
	}
	return appendAll(appendPairs(b, m.Properties), m.Sensitive...)
}

func (r *RuleSet) appendHashed(b []byte) []byte {
	if r == nil {
		return b
	}
	b = append(b, 1)
	for _, rule := range slices.Concat(r.MigrationRules, r.DomainRules, r.EncodingRules) {
		b = appendAll(appendAll(b, rule.Name, rule.Doc, rule.Kind, rule.Mode, rule.Type), rule.Tags...)
		b = appendAll(appendPairs(b, rule.Params), rule.Expr, rule.OnSuccess, rule.OnFailure)
		if rule.Disabled {
			b = append(b, 1)
		}
	}
	return append(b, r.EnableAt...)
}

func appendAll(b []byte, texts ...string) []byte {
	for _, text := range texts {
		b = append(b, text...)
	}
	return b
}

func appendPairs(b []byte, pairs map[string]string) []byte {
	for _, key := range slices.Sorted(maps.Keys(pairs)) {
		b = appendAll(b, key, pairs[key])
	}
	return b
}

// union returns a new map in which the entries of over win; nil if it is empty.
func union[V any](base, over map[string]V) map[string]V {
	if len(base)+len(over) == 0 {
		return nil
	}
	all := make(map[string]V, len(base)+len(over))
	maps.Copy(all, base)
	maps.Copy(all, over)
	return all
}

// HasType reports whether a rule has the type, such as CEL. The set may be nil.
func (r *RuleSet) HasType(name string) bool {
	return r != nil && slices.ContainsFunc(slices.Concat(r.MigrationRules, r.DomainRules, r.EncodingRules),
		func(rule Rule) bool { return rule.Type == name })
}
