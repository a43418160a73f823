package api

// NewSchema is the body of POST /v1/subjects/{subject}/versions and POST /v1/subjects.
type NewSchema struct {
	Subject    string             `json:"subject,omitempty"` // required only if the path names no subject
	Schema     string             `json:"schema"`
	Type       string             `json:"type,omitempty"` // AVRO (the default), PROTOBUF or JSON
	References []SubjectReference `json:"references,omitempty"`
}

// SubjectChange is the body of PATCH /v1/subjects/{subject}.
type SubjectChange struct {
	// Compatibility is a level, such as FULL. With INHERIT, the subject has the registry's level.
	Compatibility string `json:"compatibility"`
}

// InheritLevel removes a subject's own compatibility level.
const InheritLevel = "INHERIT"

// RegisteredView is the version that a schema has, or would get.
type RegisteredView struct {
	Subject string `json:"subject"`
	Version int32  `json:"version"`
	ID      int32  `json:"id,omitempty"` // absent after a dry run
	Added   bool   `json:"added"`        // false if the subject had the schema already
	// Compatibility is the compatibility level, such as BACKWARD, that the schema was checked
	// against.
	Compatibility string `json:"compatibility"`
	// Diff has the differences of an added schema from the latest version, in the unified format.
	Diff   string `json:"diff,omitempty"`
	NoDiff string `json:"no_diff,omitempty"` // why the schema was not compared with the previous version
}

// ExampleView is the response to GET /v1/subjects/SUBJECT/example.
type ExampleView struct {
	Version int32 `json:"version"`
	// Example is a JSON text that can be produced with this version.
	Example string `json:"example"`
}
