package api

// LinkScope says what a link copies besides topics. By default that is everything.
type LinkScope struct {
	Skip   []string `json:"skip,omitempty"`   // groups, acls, quotas or schemas
	Groups []string `json:"groups,omitempty"` // patterns of the groups whose offsets are copied
	// SchemasTopic is the topic of the source's schema registry; by default _schemas.
	SchemasTopic string `json:"schemas_topic,omitempty"`
	// SchemaContext is the context, such as .old, that gets the schemas of the source's default
	// context.
	SchemaContext string `json:"schema_context,omitempty"`
}

// LinkFinding is something that a link does not copy, or that differs between the two clusters.
type LinkFinding struct {
	Severity string `json:"severity"` // error, warning or note
	About    string `json:"about"`
	Text     string `json:"text"`
}

// LinkCheck says whether a source can move to this cluster. Numbers that are unknown are -1.
type LinkCheck struct {
	Possible bool           `json:"possible"` // no finding is an error
	Cluster  string         `json:"cluster"`  // the ID of the source
	Brokers  int            `json:"brokers"`
	Version  string         `json:"version"` // of Kafka, guessed from the requests that the source knows
	Topics   []CheckedTopic `json:"topics"`  // that the link would create

	Bytes       int64 `json:"bytes"` // of one replica of these topics
	Replicas    int   `json:"replicas"`
	DiskBytes   int64 `json:"disk_bytes"`   // of all replicas, without the topics that are tiered here
	BucketBytes int64 `json:"bucket_bytes"` // of the topics that are tiered here
	FreeBytes   int64 `json:"free_bytes"`   // on the disks of all nodes
	// BytesPerSecond is the rate at which one node has read a sample, or the link's limit.
	BytesPerSecond int64 `json:"bytes_per_second"`
	Growth         int64 `json:"growth_bytes_per_second"` // of the topics, in the last hour
	Seconds        int64 `json:"seconds"`                 // until the copy has caught up

	Groups   int           `json:"groups"` // with offsets in the topics
	Rules    int           `json:"rules"`
	Quotas   int           `json:"quotas"`
	Subjects int           `json:"subjects"`
	Users    []string      `json:"users"`    // with a password or rules at the source, and no password here
	Findings []LinkFinding `json:"findings"` // the most severe first
}

// CheckedTopic is a topic of the source.
type CheckedTopic struct {
	Name       string `json:"name"`
	Partitions int    `json:"partitions"`
	Offsets    int64  `json:"offsets"`   // from the starts to the ends
	Bytes      int64  `json:"bytes"`     // of one replica
	Estimated  bool   `json:"estimated"` // the bytes are computed from a sample
	Policy     string `json:"cleanup_policy"`
}
