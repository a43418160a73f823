package table

import (
	"fmt"
	"slices"
	"strings"

	"chronik/internal/base/config"
	"chronik/internal/base/record"
	"chronik/internal/views/table/schema"
)

// Splits returns the fields of a topic's table that have several columns. Each says why, or what
// will end that. rewrites says whether the cluster has compat.ColumnRewrites.
func Splits(columns *schema.Schema, t *config.Topic, rewrites bool) []schema.Split {
	rules, _ := valuesOf(t).rules() // errors were reported when the declaration was set
	splits := columns.BeginRewrites(rules).Splits(rules.Declared)
	for i := range splits {
		if s := &splits[i]; s.Becomes != "" && rewrites {
			s.Why = "it is being rewritten as " + s.Becomes
		} else if s.Becomes != "" {
			s.Why = needsLevel
		}
	}
	return splits
}

// Preview says, in one sentence each, what a topic's new settings will do to the existing columns
// of its table. rewrites is as for Splits.
func Preview(columns *schema.Schema, before, after *config.Topic, rewrites bool) (notes []string) {
	v := valuesOf(after)
	format, err := v.format(nil)
	if err != nil { // the nodes refuse the settings, or the schemas come with the records
		return nil
	}
	needs := schema.Shape{Stated: format.Stated, Exact: true, Rewrites: true}
	if format.Source != nil {
		found, _ := format.Source.Find(new(record.Record)) // it has one schema for all values
		needs.Schemas = [][]*schema.Field{found.Decoder.Columns()}
	}
	rules, _ := v.rules() // format has parsed the declaration
	evolved := columns.Evolve(&needs)
	for _, p := range columns.Promotions(evolved) {
		note := fmt.Sprintf("the column %s changes from %s to %s, also for earlier rows", p.Path, p.From, p.To)
		notes = append(notes, note)
	}
	evolved = evolved.BeginRewrites(rules)
	earlierRules, _ := valuesOf(before).rules()
	earlier := columns.BeginRewrites(earlierRules)
	begun := describeRewrites(earlier, earlierRules, rewrites)
	for _, note := range describeRewrites(evolved, rules, rewrites) {
		if !slices.Contains(begun, note) {
			notes = append(notes, note)
		}
	}
	known := earlier.Splits(earlierRules.Declared)
	for _, s := range evolved.Splits(rules.Declared) {
		same := func(k schema.Split) bool { return slices.Equal(k.Columns, s.Columns) && k.Becomes == "" }
		if s.Becomes == "" && !slices.ContainsFunc(known, same) {
			notes = append(notes, fmt.Sprintf("the column %s keeps its type, and the field will be split over %s: %s",
				s.Columns[0], strings.Join(s.Columns, ", "), s.Why))
		}
	}
	return notes
}

// describeRewrites describes the rewrites that have begun, and those that wait for their end: a
// column gets one new type at a time.
func describeRewrites(columns *schema.Schema, rules schema.Rules, rewrites bool) (notes []string) {
	first := columns.Rewritten()
	for _, done := range []*schema.Schema{first, first.Final().BeginRewrites(rules).Rewritten()} {
		for _, r := range done.Rewrites {
			notes = append(notes, describeRewrite(done, r, rewrites))
		}
	}
	return notes
}

func describeRewrite(columns *schema.Schema, r schema.Rewrite, rewrites bool) string {
	when := "the table will be rewritten"
	if !rewrites {
		when = "at cluster level 19, " + when
	}
	if r.Twin == r.Old.ID {
		return fmt.Sprintf("%s, and the column %s gets the values of its field's other columns, "+
			"if they all convert exactly", when, r.Path)
	}
	return fmt.Sprintf("%s, and the column %s changes from %s to %s if all its values convert exactly; "+
		"the present column stays as %s. Until then, or otherwise, new values are in %s",
		when, r.Path, r.Old.TypeName(), r.New.TypeName(), r.Old.Name, columns.Column(r.Twin).Name)
}
