package schemas

import (
	"bytes"
	"cmp"
	"encoding/json"
	"maps"
	"slices"
	"strings"
)

// Level says with which earlier versions a new one must be compatible, and in which direction.
type Level string

// defaultLevel applies where no level is configured.
const defaultLevel Level = "BACKWARD"

var levels = []Level{
	"NONE", "BACKWARD", "BACKWARD_TRANSITIVE", "FORWARD", "FORWARD_TRANSITIVE", "FULL", "FULL_TRANSITIVE",
}

func (l Level) backward() bool   { return l != "NONE" && !strings.HasPrefix(string(l), "FORWARD") }
func (l Level) forward() bool    { return l != "NONE" && !strings.HasPrefix(string(l), "BACKWARD") }
func (l Level) transitive() bool { return strings.HasSuffix(string(l), "_TRANSITIVE") }

// Config is the configuration of a subject or a context, with the fields in the order of a record.
type Config struct {
	Alias              string    `json:"alias,omitempty"`
	AliasForDeks       string    `json:"aliasForDeks,omitempty"`
	Normalize          *bool     `json:"normalize,omitempty"`
	ValidateFields     *bool     `json:"validateFields,omitempty"`
	ValidateNewSchemas *bool     `json:"validateNewSchemas,omitempty"`
	ValidateRules      *bool     `json:"validateRules,omitempty"`
	Level              Level     `json:"compatibilityLevel,omitempty"`
	Policy             string    `json:"compatibilityPolicy,omitempty"`
	Group              string    `json:"compatibilityGroup,omitempty"`
	DefaultMetadata    *Metadata `json:"defaultMetadata,omitempty"`
	OverrideMetadata   *Metadata `json:"overrideMetadata,omitempty"`
	DefaultRuleSet     *RuleSet  `json:"defaultRuleSet,omitempty"`
	OverrideRuleSet    *RuleSet  `json:"overrideRuleSet,omitempty"`
}

// ConfigPatch has new values for fields of a Config, by their names in JSON; null removes a value.
// With "verbatim": true, its rules are not checked; see unparsed.go.
type ConfigPatch map[string]json.RawMessage

func isTrue(b *bool) bool  { return b != nil && *b }
func isFalse(b *bool) bool { return b != nil && !*b }

// patched returns a copy of c with the values of the patch.
func (c Config) patched(patch ConfigPatch) (Config, error) {
	fields := ConfigPatch{}
	_ = json.Unmarshal(AppendJSON(nil, c), &fields) // cannot fail: c encodes as a JSON object
	maps.Copy(fields, patch)
	var next Config
	text, err := json.Marshal(fields)
	if err == nil {
		err = json.Unmarshal(text, &next)
	}
	if err != nil {
		return next, InvalidConfig.With("Invalid configuration: %v.", err)
	}
	next.Level, next.Policy = Level(strings.ToUpper(string(next.Level))), strings.ToUpper(next.Policy)
	next.DefaultMetadata, next.OverrideMetadata = next.DefaultMetadata.merge(nil), next.OverrideMetadata.merge(nil)
	next.DefaultRuleSet, next.OverrideRuleSet = next.DefaultRuleSet.merge(nil), next.OverrideRuleSet.merge(nil)
	return next, nil
}

// Alias returns the alias that the patch sets; "" if it sets none or is invalid.
func (p ConfigPatch) Alias() string {
	c, _ := Config{}.patched(p)
	return c.Alias
}

// CheckSettings checks fields of a Config, by their names in JSON, and a mode, which may be empty.
// It returns the fields as the registry would store them; nil stands for a removed field.
func CheckSettings(scope string, fields map[string]any, mode Mode) (map[string]any, error) {
	text, patch, stored := AppendJSON(nil, fields), ConfigPatch{}, map[string]any{}
	decoder := json.NewDecoder(bytes.NewReader(text))
	decoder.DisallowUnknownFields()
	if err := cmp.Or(decoder.Decode(new(Config)), json.Unmarshal(text, &patch)); err != nil {
		return nil, InvalidConfig.With("Invalid configuration: %v.", err)
	}
	err := cmp.Or(checkScope(scope), patch.check())
	if err == nil && mode != "" {
		err = mode.check(scope)
	}
	for name := range fields {
		stored[name] = nil
	}
	c, _ := Config{}.patched(patch) // any error is already in err
	return stored, cmp.Or(err, json.Unmarshal(AppendJSON(nil, c), &stored))
}

// check refuses values that the registry would not act on.
func (p ConfigPatch) check() error {
	c, err := Config{}.patched(p)
	switch {
	case err != nil:
		return err
	case c.Level == "" && string(p["compatibilityLevel"]) == `""`, c.Level != "" && !slices.Contains(levels, c.Level):
		return InvalidConfig.With("Invalid compatibility level %.40q; want one of %v.", c.Level, levels)
	case c.Policy != "" && c.Policy != "STRICT" && c.Policy != "LENIENT":
		return InvalidConfig.With("The compatibilityPolicy %.40q is not supported; want STRICT or LENIENT.", c.Policy)
	case isTrue(c.ValidateFields) || isTrue(c.ValidateRules):
		return InvalidConfig.With("validateFields and validateRules are not supported; omit them or set them to false.")
	case c.AliasForDeks != "":
		return InvalidConfig.With("aliasForDeks is not supported, because there is no registry of encryption keys; omit it.")
	case string(p["verbatim"]) == "true":
		return checkScope(c.Alias)
	}
	return cmp.Or(checkScope(c.Alias), c.DefaultRuleSet.Check(), c.OverrideRuleSet.Check())
}

// Mode says which changes a subject accepts.
type Mode string

// The modes.
const (
	ReadWrite        Mode = "READWRITE"
	ReadOnly         Mode = "READONLY"
	ReadOnlyOverride Mode = "READONLY_OVERRIDE" // set on a context, it also overrides the modes of its subjects
	Import           Mode = "IMPORT"            // clients choose the IDs and versions, and nothing is checked
	Forward          Mode = "FORWARD"           // another registry takes the registrations
)

func (m Mode) check(scope string) error {
	switch modes := []Mode{ReadWrite, ReadOnly, ReadOnlyOverride, Import}; {
	case m == Forward && scope != everywhere:
		return InvalidMode.With("The mode FORWARD can be set only for %s.", everywhere)
	case m != Forward && !slices.Contains(modes, m):
		return InvalidMode.With("Invalid mode %.40q; want one of %v.", m, modes)
	}
	return nil
}

// scopes returns the scopes that can have settings for a subject or context, the most specific
// first.
func scopes(subject string) [3]string {
	return [3]string{subject, Qualify(contextOf(subject), ""), everywhere}
}

// config returns the configuration that applies to a subject or a context. It is the most specific
// one; compatibility settings that it leaves unset come from the wider scopes.
func (s *state) config(subject string) (c Config) {
	found := false
	for _, scope := range scopes(subject) {
		own, ok := s.configs[scope]
		if ok && !found {
			c, found = own, true
		}
		c.Level, c.Policy = cmp.Or(c.Level, own.Level), cmp.Or(c.Policy, own.Policy)
		c.Normalize, c.Group = cmp.Or(c.Normalize, own.Normalize), cmp.Or(c.Group, own.Group)
		c.ValidateNewSchemas = cmp.Or(c.ValidateNewSchemas, own.ValidateNewSchemas)
	}
	c.Level = cmp.Or(c.Level, defaultLevel)
	return c
}

// mode returns the mode that applies to a subject or a context.
func (s *state) mode(subject string) (m Mode) {
	for _, scope := range scopes(subject) {
		if own := s.modes[scope]; m == "" || own == ReadOnlyOverride {
			m = own
		}
	}
	return cmp.Or(m, ReadWrite)
}

// alwaysSet reports whether a scope has a configuration and a mode even if nobody has set them.
func alwaysSet(scope string) bool { return scope == "" || scope == everywhere }
