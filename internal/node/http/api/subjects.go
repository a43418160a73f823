package api

// SubjectPage is the response to GET /v1/subjects: subjects sorted by name, without deleted ones.
type SubjectPage struct {
	Subjects []SubjectSummary `json:"subjects"`
	Total    int              `json:"total"`          // subjects that match the filters, on all pages
	Next     string           `json:"next,omitempty"` // the parameter after for the next page; absent on the last page
}

// SubjectSummary is a subject of the schema registry.
type SubjectSummary struct {
	Subject string `json:"subject"`
	// Topic is the topic that the subject is named after; absent if there is no such topic.
	Topic         string         `json:"topic,omitempty"`
	Latest        SubjectVersion `json:"latest"`
	Compatibility string         `json:"compatibility"` // the level that holds, such as BACKWARD
	Mode          string         `json:"mode"`          // the mode that holds, such as READWRITE
}

// SubjectVersion is a version of a subject.
type SubjectVersion struct {
	Version int32  `json:"version"`
	ID      int32  `json:"id"`
	Type    string `json:"type"`              // AVRO, PROTOBUF or JSON
	Deleted bool   `json:"deleted,omitempty"` // softly: the ID still resolves
}

// SubjectDetail is the response to GET /v1/subjects/SUBJECT.
type SubjectDetail struct {
	SubjectSummary
	Versions   []SubjectVersion   `json:"versions"` // oldest first, with those that are deleted softly
	Selected   SubjectVersion     `json:"selected"` // the version that the following fields describe
	Schema     string             `json:"schema"`   // JSON is indented
	References []SubjectReference `json:"references"`
	// From is the version that the selected one is compared with; absent if there is none.
	From int32 `json:"from,omitempty"`
	// Diff has the differences in the unified format; empty if only the layout differs.
	Diff string `json:"diff"`
	// NoDiff is why the versions were not compared.
	NoDiff string `json:"no_diff,omitempty"`
}

// SubjectReference is a version that a schema imports.
type SubjectReference struct {
	Name    string `json:"name"`
	Subject string `json:"subject"`
	Version int32  `json:"version"`
}
