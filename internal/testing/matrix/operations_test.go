package matrix

import (
	"slices"
	"strings"
	"sync"

	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/node/kafka/kafkaapi"
	"chronik/internal/testing/testkit"
)

// step is one thing that a user does, in up to three ways. Its texts may have the placeholders of
// [subject.expand]. Each way that has a dry run runs that first.
type step struct {
	http     string // METHOD PATH [BODY]
	command  string // without "chronik", --bootstrap and --yes
	kafka    func(*call)
	routes   []string // of the console or the registry, instead of the three ways; see pages_test.go
	input    string   // the command's standard input, and the content of {file}
	noDryRun bool     // the command has --dry-run and --yes only for its other forms
	anyNode  bool     // after a refusal over HTTP, the other nodes are asked
	endless  bool     // the command runs until it is interrupted

	// A step that is refused, or has none of the following fields, must change nothing.
	adds    string // a part of the state after the step; see [facts]
	removes string // the state no longer has this
	changes bool   // the effect depends on the kind
	deletes bool   // the step may delete a topic, its backup, or its first records
	copies  string // this topic has all records of the subject afterwards
	erases  string // the records with this key may go
	repairs bool   // if accepted, the step must be audited, although [facts] may not show it
	probes  bool   // a record is produced afterwards, which makes a setting take effect
}

func (s step) mayChange() bool {
	return s.adds != "" || s.removes != "" || s.changes || s.deletes || s.copies != ""
}

// scope is what an operation acts on.
type scope int

const (
	ofTopic   scope = 1 << iota // a topic, or a topic and a group
	ofGroup                     // a group, or a topic and a group
	ofName                      // something that only has the subject's name, such as a user
	ofCluster                   // all subjects at once, so its ways run one after the other
)

// operation is a row of the matrix.
type operation struct {
	name  string
	scope scope
	steps []step
	back  func(*world) step // returns a last step that restores the world's present state; may be nil
}

func onTopic(name string, steps ...step) *operation {
	return &operation{name: name, scope: ofTopic, steps: steps}
}

func onGroup(name string, steps ...step) *operation {
	return &operation{name: name, scope: ofGroup, steps: steps}
}

func onBoth(name string, steps ...step) *operation {
	return &operation{name: name, scope: ofTopic | ofGroup, steps: steps}
}

func onName(name string, steps ...step) *operation {
	return &operation{name: name, scope: ofName, steps: steps}
}

func onCluster(name string, steps ...step) *operation {
	return &operation{name: name, scope: ofCluster, steps: steps}
}

// operations returns all rows: those that are written down, and those that follow from the tables.
var operations = sync.OnceValue(func() []*operation {
	written := slices.Concat(topicOperations, recordOperations, featureOperations, groupOperations, accessOperations, clusterOperations, tableOperations)
	for _, s := range settings() {
		if exemptions[s.String()] == "" {
			written = append(written, s.row())
		}
	}
	sent := map[string]bool{}
	for _, o := range written {
		for _, s := range o.steps {
			for _, entry := range s.entries() {
				sent[entry] = true
			}
		}
	}
	var generated []*operation
	for _, route := range routes() {
		if strings.HasPrefix(route, "GET ") && !sent[route] && exemptions[route] == "" {
			generated = append(generated, readRoute(route))
		}
	}
	for _, api := range kafkaapi.Table() {
		if !sent[api.Name()] && exemptions[api.Name()] == "" {
			generated = append(generated, sendAPI(api.Key))
		}
	}
	return append(generated, written...)
})

// readRoute returns the operation of a GET route whose parameters are all in its path.
func readRoute(route string) *operation {
	read := step{http: route, anyNode: true}
	switch {
	case strings.Contains(route, "{group}"):
		return onGroup(route, read)
	case strings.Contains(route, "{") && !strings.Contains(route, "{node}"):
		return onTopic(route, read)
	}
	return onCluster(route, read)
}

// sendAPI returns the operation of an API that changes nothing if all its fields name the subject.
func sendAPI(key int16) *operation {
	return onBoth(kmsg.NameForKey(key), step{kafka: func(c *call) {
		findCoordinator(c)
		c.send(testkit.FullRequest(key, c.topic, c.group(), c.topicID))
	}})
}
