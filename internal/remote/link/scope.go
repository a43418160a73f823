package link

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

// The parts that a link copies besides topics, as named in Scope.Skip.
const (
	partGroups  = "groups"
	partRules   = "acls"
	partQuotas  = "quotas"
	partSchemas = "schemas"
	partConfig  = "configuration" // cannot be skipped
)

// scopeOption is the key of the scope in metadata.Link.Options.
const scopeOption = "scope"

// Scope selects the parts that a link copies besides topics. The zero value selects everything.
type Scope struct {
	Skip   []string `json:"skip,omitempty"`
	Groups []string `json:"groups,omitempty"` // patterns of group IDs; without any, all groups
	// SchemasTopic is the topic of the source's registry, if that is not _schemas.
	SchemasTopic string `json:"schemas_topic,omitempty"`
	// SchemaContext is the context here that gets the schemas of the source's default context;
	// empty for the default context.
	SchemaContext string `json:"schema_context,omitempty"`
}

// ScopeOf returns the scope of a link.
func ScopeOf(l *metadata.Link) (s Scope) {
	_ = json.Unmarshal([]byte(l.Options[scopeOption]), &s) // SetScope has written it, or nobody
	return s
}

// SetScope changes the scope of a link, which must be the caller's copy.
func SetScope(l *metadata.Link, s Scope) error {
	for _, part := range s.Skip {
		if !slices.Contains([]string{partGroups, partRules, partQuotas, partSchemas}, part) {
			return kafka.ErrInvalidRequest.With("cannot skip %.100q: want groups, acls, quotas or schemas", part)
		}
	}
	for _, pattern := range s.Groups {
		if _, err := path.Match(pattern, ""); err != nil || pattern == "" {
			return kafka.ErrInvalidRequest.With("%.100q is not a pattern of groups: want a name, which may have *, ? and [a-z]", pattern)
		}
	}
	if err := cmp.Or(kafka.CheckTopicName(s.schemasTopic()), schemas.CheckContext(s.schemaContext())); err != nil {
		return kafka.ErrInvalidRequest.With("schemas: %v", err)
	}
	text, _ := json.Marshal(s) // strings
	options := map[string]string{}
	maps.Copy(options, l.Options)
	options[scopeOption], l.Options = string(text), options
	return nil
}

func (s Scope) skips(part string) bool { return slices.Contains(s.Skip, part) }

func (s Scope) schemasTopic() string { return cmp.Or(s.SchemasTopic, metadata.SchemasTopic) }

func (s Scope) schemaContext() string { return cmp.Or(s.SchemaContext, schemas.DefaultContext) }

func (s Scope) selectsGroup(id string) bool {
	flat := func(name string) string { return strings.ReplaceAll(name, "/", "\x00") } // or * would stop there
	return len(s.Groups) == 0 || slices.ContainsFunc(s.Groups, func(pattern string) bool {
		ok, _ := path.Match(flat(pattern), flat(id)) // SetScope has checked the pattern
		return ok
	})
}
