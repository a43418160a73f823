package source

import (
	"cmp"
	"encoding/json"
	"maps"
	"path"
	"slices"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
)

// The kinds of data (parts) that a link copies, as named in Scope.Skip.
const (
	PartTopics  = "topics" // cannot be skipped
	PartGroups  = "groups"
	PartACLs    = "acls"
	PartQuotas  = "quotas"
	PartSchemas = "schemas"
	PartConfig  = "configuration" // cannot be skipped
)

// scopeOption is the key of the scope in metadata.Link.Options.
const scopeOption = "scope"

// Scope selects what a link copies besides topics, such as groups and ACLs. The zero value selects
// everything.
type Scope struct {
	Skip   []string `json:"skip,omitempty"`
	Groups []string `json:"groups,omitempty"` // patterns of group IDs; empty for all groups
	// SchemasTopic is the topic of the source's registry, if that is not _schemas.
	SchemasTopic string `json:"schemas_topic,omitempty"`
	// SchemaContext is the context here that gets the schemas of the source's default context;
	// empty for the default context.
	SchemaContext string `json:"schema_context,omitempty"`
}

// ScopeOf returns the scope of a link.
func ScopeOf(l *metadata.Link) (s Scope) {
	_ = json.Unmarshal([]byte(l.Options[scopeOption]), &s) // the option is either valid JSON from SetScope, or empty
	return s
}

// SetScope changes the scope of a link, which must be the caller's copy.
func SetScope(l *metadata.Link, s Scope) error {
	for _, part := range s.Skip {
		if !slices.Contains([]string{PartGroups, PartACLs, PartQuotas, PartSchemas}, part) {
			return kafka.ErrInvalidRequest.With("cannot skip %.100q: want groups, acls, quotas or schemas", part)
		}
	}
	for _, pattern := range s.Groups {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return kafka.ErrInvalidRequest.With("%.100q is not a pattern of groups: want a name, which may have *, ? and [a-z]", pattern)
		}
	}
	if err := cmp.Or(kafka.CheckTopicName(s.RegistryTopic()), schemas.CheckContext(s.RegistryContext())); err != nil {
		return kafka.ErrInvalidRequest.With("schemas: %v", err)
	}
	text, _ := json.Marshal(s) // cannot fail: only strings
	options := map[string]string{}
	maps.Copy(options, l.Options)
	options[scopeOption], l.Options = string(text), options
	return nil
}

// Skips reports whether the link leaves out a kind of data, such as PartGroups (the flag --skip).
func (s Scope) Skips(part string) bool { return slices.Contains(s.Skip, part) }

// RegistryTopic returns SchemasTopic, or its default.
func (s Scope) RegistryTopic() string { return cmp.Or(s.SchemasTopic, metadata.SchemasTopic) }

// RegistryContext returns SchemaContext, or its default.
func (s Scope) RegistryContext() string { return cmp.Or(s.SchemaContext, schemas.DefaultContext) }

// SelectsGroup reports whether the link copies a group: whether s.Groups is empty or matches its
// ID.
func (s Scope) SelectsGroup(id string) bool {
	flat := func(name string) string { return strings.ReplaceAll(name, "/", "\x00") } // otherwise * would not match a slash
	return len(s.Groups) == 0 || slices.ContainsFunc(s.Groups, func(pattern string) bool {
		ok, _ := path.Match(flat(pattern), flat(id)) // SetScope has checked the pattern
		return ok
	})
}

// Contains reports whether a sorted list has a name.
func Contains(sorted []string, name string) bool {
	_, ok := slices.BinarySearch(sorted, name)
	return ok
}

// withPrefix returns the names in sorted that begin with prefix.
func withPrefix(sorted []string, prefix string) []string {
	from, _ := slices.BinarySearch(sorted, prefix)
	n, _ := slices.BinarySearchFunc(sorted[from:], prefix, func(name, prefix string) int {
		if strings.HasPrefix(name, prefix) {
			return -1
		}
		return 1
	})
	return sorted[from : from+n]
}
