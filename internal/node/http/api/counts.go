package api

// CountView is the response to GET /v1/topics/{topic}/count. All numbers are exact.
type CountView struct {
	Count int64 `json:"count"` // all matching records
	// Groups are the most frequent values of the field group_by, the most frequent first.
	Groups []CountGroup `json:"groups,omitempty"`
	// GroupCount is the number of all groups, including those beyond the limit.
	GroupCount int64 `json:"group_count,omitempty"`
	More       bool  `json:"more"` // the limit has left out groups
	// Intervals are those with records, if the request has an interval and no group_by.
	Intervals    []CountInterval `json:"intervals,omitempty"`
	Histogram    CountHistogram  `json:"histogram"`
	Milliseconds float64         `json:"milliseconds"` // duration of the count
	Hints        []string        `json:"hints,omitempty"`
	// Undecodable is the number of searched records that could not be decoded into fields.
	Undecodable int64 `json:"undecodable,omitempty"`
}

// CountGroup counts the records that have one value in a field.
type CountGroup struct {
	// Value is null for the records without the field, and if the value is in value_base64.
	Value       *string `json:"value"`
	ValueBase64 string  `json:"value_base64,omitempty"`
	Cut         bool    `json:"cut,omitempty"` // only the first 1024 bytes of the value are given
	Count       int64   `json:"count"`
	// Intervals are those with records, if the request has an interval.
	Intervals []CountInterval `json:"intervals,omitempty"`
}

// CountInterval counts the records of one interval.
type CountInterval struct {
	Start int64 `json:"start"` // milliseconds since 1970; -1 for records without a timestamp
	Count int64 `json:"count"`
}

// CountHistogram counts all matches that have a timestamp, in at most 60 consecutive intervals.
type CountHistogram struct {
	Interval int64   `json:"interval"` // the width of each, in milliseconds
	Start    int64   `json:"start"`    // of the first, in milliseconds since 1970
	Counts   []int64 `json:"counts,omitempty"`
}

// LatestView is the response to GET /v1/topics/{topic}/latest, and a line of its export.
type LatestView struct {
	// Records has the latest record of each key. For a single key, it has the last record in each
	// partition, the current one first.
	Records []FoundRecord `json:"records"`
	State   string        `json:"state,omitempty"` // of a single key: present, deleted or absent
	More    bool          `json:"more"`            // another page or line follows
	Next    string        `json:"next,omitempty"`  // the cursor of the next page
	Hints   []string      `json:"hints,omitempty"`
	Error   string        `json:"error,omitempty"` // why an export ends early
}

// The states of a key.
const (
	KeyPresent = "present"
	KeyDeleted = "deleted"
	KeyAbsent  = "absent"
)
