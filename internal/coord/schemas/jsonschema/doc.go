// Package jsonschema implements schema.Schema for JSON Schema: drafts 4, 6, 7 (the default),
// 2019-09 and 2020-12.
//
// [Parse] reads a text and its references into a graph of nodes (parse.go, keywords.go). check.go
// validates payloads against the graph. reads.go decides whether one graph accepts every document
// that another one accepts, and refuses a change for which it cannot show that. Both count their
// steps. The keyword format is compared, but not validated.
//
// internal/coord/schemas/decision-schema-libraries.md says why the validator is not a library's.
// The tests compare it with santhosh-tekuri/jsonschema.
package jsonschema
