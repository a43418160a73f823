package jsonschema

import (
	"fmt"
	"net/url"
	"strings"
)

// meta returns the target of a reference to the meta-schema of a draft, which says that a value is
// itself a schema, or a part of one.
func (p *parser) meta(d *pending, keyword string, draft int, fragment string) *node {
	if p.metas[draft] == nil {
		v, err := decode([]byte(metaSchema(draft)), 10)
		if err != nil {
			stop(err)
		}
		if p.metas == nil {
			p.metas = map[int]*resource{}
		}
		r := p.resource(v, &url.URL{Scheme: "mem", Host: "meta", Path: fmt.Sprint("/", draft)}, 7)
		p.metas[draft], r.node = r, p.read(v, r, &place{step: "the meta-schema#"})
	}
	ref, target := d.object[keyword].(string), p.metas[draft].node
	if fragment != "" {
		if target = nil; fragment[0] == '/' {
			target = p.follow(p.metas[draft], fragment, d.at)
		}
	}
	extends := draft == 2019 && p.root.dynamic[""] != nil || draft == 2020 && p.root.dynamic["meta"] != nil
	if !p.stored && (target == nil || extends) {
		stop(fmt.Errorf("%v: %s %.200q needs a part of the meta-schema that is not built in; "+
			"register the meta-schema and add a reference with its address as the name", d.at, keyword, ref))
	}
	if target == nil {
		return &node{signature: ref, opaque: map[string]string{keyword: ref}}
	}
	return target
}

// Parts of meta-schemas.
const (
	aSchema     = `{"$ref":"#"}`
	schemaArray = `{"type":"array","minItems":1,"items":` + aSchema + `}`
	aCount      = `{"type":"integer","minimum":0}`
	stringArray = `{"type":"array","items":{"type":"string"},"uniqueItems":true}`
	simpleTypes = `{"enum":["array","boolean","integer","null","number","object","string"]}`
)

// metaSchema returns a schema of draft 7 that accepts the same values as the meta-schema of a
// draft, apart from formats. Its definitions have the same names as in that meta-schema.
func metaSchema(draft int) string {
	const newest = 2020
	of := func(name string) string { return `{"type":"` + name + `"}` }
	object := func(values string) string { return `{"type":"object","additionalProperties":` + values + `}` }
	either := func(a, b string) string { return `{"anyOf":[` + a + `,` + b + `]}` }
	root, list := `"type":["object","boolean"]`, stringArray
	if draft == 4 {
		root = `"type":"object","dependencies":{"exclusiveMaximum":["maximum"],"exclusiveMinimum":["minimum"]}`
		list = `{"minItems":1,` + stringArray[1:]
	}
	var properties []string
	for _, rule := range []struct {
		first, last      int
		keywords, schema string
	}{
		{4, 4, "id", of("string")},
		{6, 7, "$id", of("string")},
		{2019, newest, "$id", `{"type":"string","pattern":"^[^#]*#?$"}`},
		{4, newest, "$schema title description pattern format", of("string")},
		{4, newest, "$ref", of("string")},
		{7, newest, "$comment contentMediaType contentEncoding", of("string")},
		{2019, newest, "$recursiveRef", of("string")},
		{2020, newest, "$dynamicRef", of("string")},
		{2019, 2019, "$anchor", `{"type":"string","pattern":"^[A-Za-z][-A-Za-z0-9.:_]*$"}`},
		{2020, newest, "$anchor $dynamicAnchor $recursiveAnchor", `{"type":"string","pattern":"^[A-Za-z_][-A-Za-z0-9._]*$"}`},
		{2019, 2019, "$recursiveAnchor", of("boolean")},
		{2019, newest, "$vocabulary", object(of("boolean"))},
		{4, newest, "default", `{}`},
		{6, newest, "const", `{}`},
		{7, newest, "examples", of("array")},
		{4, newest, "uniqueItems", of("boolean")},
		{7, newest, "readOnly writeOnly", of("boolean")},
		{2019, newest, "deprecated", of("boolean")},
		{4, newest, "type", either(simpleTypes, `{"type":"array","minItems":1,"uniqueItems":true,"items":`+simpleTypes+`}`)},
		{4, 7, "enum", `{"type":"array","minItems":1,"uniqueItems":true}`},
		{2019, newest, "enum", of("array")},
		{4, newest, "multipleOf", `{"type":"number","exclusiveMinimum":0}`},
		{4, newest, "minimum maximum", of("number")},
		{4, 4, "exclusiveMinimum exclusiveMaximum", of("boolean")},
		{6, newest, "exclusiveMinimum exclusiveMaximum", of("number")},
		{4, newest, "minLength maxLength minItems maxItems minProperties maxProperties", aCount},
		{2019, newest, "minContains maxContains", aCount},
		{4, newest, "required", list},
		{4, newest, "dependencies", object(either(aSchema, list))},
		{2019, newest, "dependentRequired", object(list)},
		{4, newest, "not", aSchema},
		{4, 4, "additionalItems additionalProperties", either(of("boolean"), aSchema)},
		{6, 2019, "additionalItems", aSchema},
		{6, newest, "additionalProperties contains propertyNames", aSchema},
		{7, newest, "if then else", aSchema},
		{2019, newest, "unevaluatedItems unevaluatedProperties contentSchema", aSchema},
		{4, 2019, "items", either(aSchema, schemaArray)},
		{2020, newest, "items", aSchema},
		{2020, newest, "prefixItems", schemaArray},
		{4, newest, "allOf anyOf oneOf", schemaArray},
		{4, newest, "definitions properties patternProperties", object(aSchema)},
		{2019, newest, "$defs dependentSchemas", object(aSchema)},
	} {
		for keyword := range strings.FieldsSeq(rule.keywords) {
			if rule.first <= draft && draft <= rule.last {
				properties = append(properties, fmt.Sprintf("%q:%s", keyword, rule.schema))
			}
		}
	}
	return fmt.Sprintf(`{%s,"properties":{%s},"definitions":{"schemaArray":%s,"simpleTypes":%s,"stringArray":%s,
		"nonNegativeInteger":%[6]s,"nonNegativeIntegerDefault0":%[6]s,"positiveInteger":%[6]s,"positiveIntegerDefault0":%[6]s}}`,
		root, strings.Join(properties, ","), schemaArray, simpleTypes, list, aCount)
}
