package api

// ConfigView is the configuration of a group or a node.
type ConfigView struct {
	Keys []ConfigKey `json:"keys"` // sorted by name
}

// ConfigKey is one key of a group or a node.
type ConfigKey struct {
	Name  string `json:"name"`
	Value string `json:"value"` // empty for a password; a URL lacks its login
	// Source is group, node (set on this node while it runs), cluster (set on all nodes), start
	// (the node's file, environment or flags) or default.
	Source string `json:"source"`
	// Inherited is the value from the next source, which applies if the key is removed.
	Inherited string `json:"inherited"`
	Valid     string `json:"valid,omitempty"` // the accepted values, for people
	Doc       string `json:"doc"`
	NoEffect  bool   `json:"no_effect,omitempty"` // the key exists only for Kafka's tools
	ReadOnly  bool   `json:"read_only,omitempty"` // the key cannot change while the node runs
	Secret    bool   `json:"secret,omitempty"`    // the value is hidden, in whole or in part
}

// The sources of a ConfigKey, besides SourceDefault.
const (
	SourceGroup   = "group"
	SourceNode    = "node"
	SourceCluster = "cluster"
	SourceStart   = "start"
)

// ConfigChange changes keys of a group, a node or all nodes.
type ConfigChange struct {
	Config map[string]*string `json:"config"` // the keys to set; null removes a key
}
