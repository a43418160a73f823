package registry

import (
	"chronik/internal/coord/schemas/jsonschema"
	"chronik/internal/views/table/schema"
	"chronik/internal/views/table/typed"
)

// compileJSON returns the columns of a JSON Schema. JSON can be read without its schema, so one
// that cannot be parsed merely declares nothing.
func compileJSON(source *Schema) *typed.JSONSchema {
	parsed, err := jsonschema.Parse(source)
	if err != nil {
		return new(typed.JSONSchema)
	}
	s := &typed.JSONSchema{Columns: columnsOf(parsed.(*jsonschema.Schema).Properties())}
	if titles := parsed.Records(); len(titles) > 0 {
		s.Title = titles[0]
	}
	return s
}

func columnsOf(properties []jsonschema.Property) (columns []*schema.Field) {
	for _, p := range properties {
		if f := columnOf(p.Name, p.Outline); f != nil {
			f.Source = p.Name
			columns = append(columns, f)
		}
	}
	return columns
}

var scalars = map[string]schema.Kind{
	"boolean": schema.Boolean, "integer": schema.Long, "number": schema.Double, "string": schema.String,
}

// columnOf returns nil if the column has to be inferred from the values.
func columnOf(name string, o *jsonschema.Outline) *schema.Field {
	if o == nil {
		return nil
	}
	if kind, ok := scalars[o.Type]; ok {
		return &schema.Field{Name: name, Kind: kind}
	}
	if element := columnOf("element", o.Items); element != nil {
		return &schema.Field{Name: name, Kind: schema.List, Fields: []*schema.Field{element}}
	}
	if fields := columnsOf(o.Properties); fields != nil {
		return &schema.Field{Name: name, Kind: schema.Struct, Fields: fields}
	}
	// No columns are inferred inside a map, so its values must not be objects.
	if value := columnOf("value", o.Values); value != nil && !hasStruct(value) {
		key := &schema.Field{Name: "key", Kind: schema.String, Required: true}
		return &schema.Field{Name: name, Kind: schema.Map, Fields: []*schema.Field{key, value}}
	}
	return nil
}

func hasStruct(f *schema.Field) bool {
	return f.Kind == schema.Struct || f.Fields != nil && hasStruct(f.Fields[len(f.Fields)-1])
}
