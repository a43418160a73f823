package api

import "time"

// NewLink is the body of POST /v1/links.
type NewLink struct {
	Name   string   `json:"name"`
	Source []string `json:"source"` // HOST:PORT of brokers of the other cluster
	// Topics and Exclude are patterns with *, ? and [a-z]. By default, the link copies all topics
	// whose names do not begin with "_".
	Topics         []string          `json:"topics,omitempty"`
	Exclude        []string          `json:"exclude,omitempty"`
	BytesPerSecond int64             `json:"bytes_per_second,omitempty"` // of all nodes together; by default no limit
	TopicConfig    map[string]string `json:"topic_config,omitempty"`     // overrides that of the source in new topics
	Login          *LinkLogin        `json:"login,omitempty"`
	Scope          LinkScope         `json:"scope,omitzero"`
}

// LinkLogin says how the nodes log in at the source. Without either field, they do not.
type LinkLogin struct {
	// Properties are those of a Kafka client, with certificates and keys as text. They cannot name
	// files. No response contains them.
	Properties map[string]string `json:"properties,omitempty"`
	// OnNodes means that each node has the properties in links/NAME.properties in its data
	// directory.
	OnNodes bool `json:"on_nodes,omitempty"`
}

// LinkChange is the body of PATCH /v1/links/{link}. Fields that are left out stay as they are.
type LinkChange struct {
	Source         []string   `json:"source,omitempty"` // of the same cluster; needs login if the link has one
	Topics         []string   `json:"topics,omitempty"` // topics that are linked stay so
	Exclude        *[]string  `json:"exclude,omitempty"`
	BytesPerSecond *int64     `json:"bytes_per_second,omitempty"`
	Paused         *bool      `json:"paused,omitempty"`
	Login          *LinkLogin `json:"login,omitempty"`
	Scope          *LinkScope `json:"scope,omitempty"` // replaces all of the scope
}

// LinkDeletion is the body of DELETE /v1/links/{link}.
type LinkDeletion struct {
	Topics bool `json:"topics,omitempty"` // also delete the topics that are not open for writing
}

// LinkResumption is the body of POST /v1/links/{link}/resume.
type LinkResumption struct {
	Topic     string `json:"topic"`
	Partition *int32 `json:"partition,omitempty"` // by default all that have stopped
	// Action is retry (the default), skip to go on without what the source has deleted, discard to
	// remove what the source has lost, or recopy to delete the topic here and copy it anew.
	Action string `json:"action,omitempty"`
}

// LinkResult is the effect of a change of a link.
type LinkResult struct {
	// Account has all that the source shows, for a deletion and for LinkAccounting.
	Account []LinkItem `json:"account,omitempty"`

	Name     string   `json:"name"`
	Topics   []string `json:"topics,omitempty"`   // that will be created or get partitions, or that are deleted
	Resumed  []int32  `json:"resumed,omitempty"`  // partitions
	Problems []string `json:"problems,omitempty"` // why selected topics cannot be copied
	Warnings []string `json:"warnings,omitempty"` // what a deletion loses, or leaves at the source
	// Findings say what else the link leaves out.
	Findings []LinkFinding `json:"findings,omitempty"`
}

// LinksView is the response to GET /v1/links.
type LinksView struct {
	Links []LinkView `json:"links"`
}

// LinkView is a link to another Kafka cluster.
type LinkView struct {
	Name           string            `json:"name"`
	Source         []string          `json:"source"`
	Cluster        string            `json:"cluster"` // the ID of the source
	Topics         []string          `json:"topics"`
	Exclude        []string          `json:"exclude"`
	BytesPerSecond int64             `json:"bytes_per_second"`
	TopicConfig    map[string]string `json:"topic_config,omitempty"`
	Scope          LinkScope         `json:"scope"`
	Paused         bool              `json:"paused"`
	Login          string            `json:"login"` // none, sent or on_nodes
	Created        time.Time         `json:"created"`
	States         map[string]int    `json:"states"` // the number of topics in each state
	Stopped        int               `json:"stopped_partitions"`
}
