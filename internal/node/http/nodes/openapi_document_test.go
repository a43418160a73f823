package nodes

import (
	"bytes"
	"cmp"
	"encoding/json"
	"fmt"
	"maps"
	"net/http"
	"reflect"
	"regexp"
	"slices"
	"strconv"
	"strings"
	"testing"

	"github.com/invopop/jsonschema"

	"chronik/internal/node/http/api"
)

var statusText = map[int]string{
	204: "The stream has ended: the client must not reconnect.",
	400: "The request is invalid.",
	401: "The credentials are missing or wrong.",
	403: "Changes are disabled on this node, the client lacks the permission, or the request comes from another site.",
	404: "The topic, partition, node, group, user or ACL does not exist.",
	409: "The state of the cluster does not allow it.",
	413: "The body is too large.",
	415: "The body is not JSON.",
	421: "Another node coordinates the group; the error has its ID.",
	422: "Only some of the records were written.",
	429: "The client has exceeded a quota.",
	500: "The node failed to process the request; its log has the reason.",
	502: "The bucket is not available.",
	503: "The node is starting or has too many requests in progress. Retry-After has the seconds to wait.",
	504: "The change timed out. It may still succeed.",
}

// changeErrors are the errors of each change.
var changeErrors = []int{400, 401, 403, 404, 409, 413, 415, 429, 500, 504}

// document generates the OpenAPI document.
func document(t *testing.T) []byte {
	t.Helper()
	g := generator{schemas: object{}, reflector: jsonschema.Reflector{
		Anonymous: true, AllowAdditionalProperties: true, // later releases may add fields
		Namer: func(t reflect.Type) string { return strings.TrimSuffix(t.Name(), "View") },
		Mapper: func(t reflect.Type) *jsonschema.Schema {
			kind := map[reflect.Type]string{reflect.TypeFor[map[string]*string](): "string", reflect.TypeFor[map[string]*float64](): "number"}[t]
			if kind == "" {
				return nil
			}
			return &jsonschema.Schema{Type: "object", AdditionalProperties: &jsonschema.Schema{OneOf: []*jsonschema.Schema{{Type: kind}, {Type: "null"}}}}
		},
	}}
	if err := g.reflector.AddGoComments("chronik/internal/node/http/nodes", "../api", jsonschema.WithFullComment()); err != nil {
		t.Fatal(err)
	}
	// The schema Description is published without descriptions.
	maps.DeleteFunc(g.reflector.CommentMap, func(name, _ string) bool { return strings.Contains(name, "api.Description") })
	paths := object{}
	for _, name := range slices.Sorted(maps.Keys(operations)) {
		method, path, _ := strings.Cut(name, " ")
		if paths[path] == nil {
			paths[path] = object{}
		}
		paths[path].(object)[strings.ToLower(method)] = g.operation(method, path, operations[name])
	}
	text, err := json.MarshalIndent(object{
		"openapi": "3.1.0",
		"info":    object{"title": "chronik", "version": "1", "description": "The HTTP API of a chronik node: the state of the cluster, and changes of it. Later releases may add fields."},
		"servers": []object{{"url": "/"}},
		"paths":   paths,
		"components": object{"schemas": g.schemas, "securitySchemes": object{
			"token":             object{"type": "http", "scheme": "bearer", "description": "A token of the file http.admin.tokens, or an OAuth token of a Kafka listener."},
			"password":          object{"type": "http", "scheme": "basic", "description": "The name and password of a user."},
			"clientCertificate": object{"type": "mutualTLS", "description": "A client certificate of an authority in http.admin.ca."},
		}},
	}, "", "\t")
	if err != nil {
		t.Fatal(err)
	}
	text = bytes.ReplaceAll(text, []byte("#/$defs/"), []byte("#/components/schemas/"))
	return append(text, '\n')
}

type generator struct {
	reflector jsonschema.Reflector
	schemas   object
}

// goNames matches the names of Go types in comments.
var goNames = regexp.MustCompile(`\b([A-Z]\w+)View\b`)

// schema adds the schemas of a type and of those that it contains, and returns a reference.
func (g *generator) schema(v any) any {
	if _, free := v.(object); free {
		return object{"type": "object"}
	}
	s := g.reflector.Reflect(v)
	g.allowNull(reflect.TypeOf(v), nil, s.Definitions, map[reflect.Type]bool{})
	for name, def := range s.Definitions {
		def.Description = goNames.ReplaceAllString(def.Description, "$1")
		if def.Type == "object" {
			g.schemas[name] = def
		}
	}
	return object{"$ref": s.Ref}
}

// allowNull allows null in the fields of responses that are pointers and always present. embedding
// is the schema that has the fields of an embedded struct.
func (g *generator) allowNull(t reflect.Type, embedding *jsonschema.Schema, all jsonschema.Definitions, seen map[reflect.Type]bool) {
	for t.Kind() == reflect.Pointer || t.Kind() == reflect.Slice || t.Kind() == reflect.Map {
		t = t.Elem()
	}
	schema := cmp.Or(embedding, all[g.reflector.Namer(t)])
	if t.Kind() != reflect.Struct || schema == nil || embedding == nil && seen[t] {
		return
	}
	seen[t] = true
	for i := range t.NumField() {
		field := t.Field(i)
		if field.Anonymous {
			g.allowNull(field.Type, schema, all, seen)
			continue
		}
		name, options, _ := strings.Cut(field.Tag.Get("json"), ",")
		if property, ok := schema.Properties.Get(name); ok && field.Type.Kind() == reflect.Pointer && options == "" {
			schema.Properties.Set(name, &jsonschema.Schema{OneOf: []*jsonschema.Schema{property, {Type: "null"}}})
		}
		g.allowNull(field.Type, nil, all, seen)
	}
}

func (g *generator) operation(method, path string, o operation) object {
	change := method != http.MethodGet
	description := o.summary
	op := object{"summary": description, "operationId": strings.ToLower(method) + strings.NewReplacer("/v1/", "-", "/", "-", "{", "", "}", "", ".json", "").Replace(path)}
	var parameters []object
	for _, name := range regexp.MustCompile(`\{(\w+)\}`).FindAllStringSubmatch(path, -1) {
		kind := "string"
		if name[1] == "node" || name[1] == "partition" || name[1] == "offset" || name[1] == "erasure" {
			kind = "integer"
		}
		parameters = append(parameters, object{"name": name[1], "in": "path", "required": true, "schema": object{"type": kind}})
	}
	if change {
		o.query = append(o.query, parameter{"dry_run", "boolean", "Check the request, and change nothing."})
		o.errors = slices.Concat(changeErrors, o.errors)
		if o.response == nil {
			o.response = api.ResultView{}
		}
		op["security"] = []object{{"token": []string{}}, {"clientCertificate": []string{}}, {"password": []string{}}, {}}
	}
	if !change {
		o.errors = append(slices.Clone(o.errors), 401, 403, 429) // on a node with logins
	}
	for _, p := range o.query {
		in, kind := "query", p.kind
		if kind == "header" {
			in, kind = "header", "string"
		}
		parameters = append(parameters, object{"name": p.name, "in": in, "description": p.description, "schema": object{"type": kind}})
	}
	if len(parameters) > 0 {
		op["parameters"] = parameters
	}
	if o.body != nil {
		op["requestBody"] = object{"required": method != http.MethodPut || !strings.HasSuffix(path, "/drain"), "content": object{"application/json": object{"schema": g.schema(o.body)}}}
		name := strings.TrimSuffix(reflect.TypeOf(o.body).Name(), "View")
		schema := g.schemas[name].(*jsonschema.Schema)
		schema.AdditionalProperties = jsonschema.FalseSchema
		for p := schema.Properties.Oldest(); p != nil; p = p.Next() {
			if len(p.Value.OneOf) > 0 { // a pointer tells whether the field is present; null is refused
				p.Value = p.Value.OneOf[0]
			}
		}
	}
	media := "application/json"
	if strings.Contains(o.summary, "server-sent") {
		media = "text/event-stream"
	}
	responses := object{"200": object{"description": "Success", "content": object{media: object{"schema": g.schema(o.response)}}}}
	if media == "text/event-stream" { // the schema is that of the data of each event
		responses["200"] = object{"description": fmt.Sprintf("Events, whose data is a %s", strings.TrimSuffix(reflect.TypeOf(o.response).Name(), "View")),
			"content": object{media: object{"schema": object{"type": "string", "contentMediaType": "text/event-stream"}}}}
	}
	if _, creates := o.response.(api.ResultView); creates && method == http.MethodPost {
		responses["201"] = object{"description": "Created", "content": object{media: object{"schema": g.schema(o.response)}}}
	}
	problem := o.problem
	if problem == nil {
		problem = api.Problem{}
	}
	for _, status := range append(slices.Clone(o.errors), http.StatusServiceUnavailable) {
		response := object{"description": statusText[status]}
		if status != http.StatusNoContent {
			response["content"] = object{"application/json": object{"schema": g.schema(problem)}}
		}
		responses[strconv.Itoa(status)] = response
	}
	if o.complete != nil {
		o.complete(g, responses)
	}
	op["responses"] = responses
	return op
}
