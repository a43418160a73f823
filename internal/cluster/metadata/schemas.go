package metadata

const (
	// SchemasTopic is the topic in which a schema registry stores its schemas: either the built-in
	// registry, or an external one that connects as a client.
	SchemasTopic = "_schemas"
	// SchemasKey is the topic key that assigns SchemasTopic to the built-in registry.
	SchemasKey = "chronik.schemas"
)

// ClaimsSchemas reports whether a topic's configuration has SchemasKey=true.
func ClaimsSchemas(config map[string]string) bool {
	return isTrue(config[SchemasKey])
}

// HoldsSchemas reports whether the topic is the log of the built-in schema registry.
func (t *Topic) HoldsSchemas() bool { return t.Internal && t.Name == SchemasTopic }

// markSchemas makes SchemasTopic internal for as long as it belongs to the built-in registry.
func (t *Topic) markSchemas() {
	if t.Name == SchemasTopic {
		t.Internal = ClaimsSchemas(t.Config)
	}
}
