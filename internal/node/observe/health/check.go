package health

import (
	"cmp"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/config"
	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
)

// Facts are the state of the cluster as one node sees it.
type Facts struct {
	Now     time.Time
	Cluster api.ClusterView
	Image   *metadata.Image
	// ControllerSince is when the node learned of the controller or lost it; zero if it has never
	// known one.
	ControllerSince time.Time
	Reports         map[kafka.BrokerID]Report
	Silent          map[kafka.BrokerID]error // why other nodes have no report
	Differences     []api.Difference
	Internal        config.InternalReplicas
	Config          *config.Config // this node's
	About           Subject        // whose partitions are preferred as examples
	// Visible reports whether the client may describe a topic; nil for a client that may describe
	// the cluster.
	Visible func(topic string) bool
}

// checkPause is the longest gap between two checks for which a problem seen by both counts as one
// continuous problem.
const checkPause = 30 * time.Second

// Checker remembers when it first saw each problem, for problems whose start is not recorded
// elsewhere. The zero value is ready, and safe for concurrent use.
type Checker struct {
	mu struct {
		contain.Mutex
		seen map[problemKey]sighting
	}
}

type problemKey struct {
	kind, summary string
}

type sighting struct{ first, last time.Time }

// Check returns the problems of the cluster.
func (c *Checker) Check(f Facts) api.HealthView {
	v := api.HealthView{
		Status: api.HealthOK, Node: f.Cluster.Node, Time: f.Now.UTC(), OwnTopics: f.Visible != nil,
		Problems: []api.HealthProblem{}, Nodes: []api.NodeHealth{},
	}
	var reported []api.HealthProblem
	bucket := slices.Clone(f.Cluster.BucketProblems)
	for _, id := range slices.Sorted(maps.Keys(f.Reports)) {
		r := f.Reports[id]
		reported, bucket = append(reported, r.Problems...), append(bucket, r.BucketProblems...)
		if !v.OwnTopics {
			v.Nodes = append(v.Nodes, r.NodeHealth)
		}
	}
	f.Cluster.BucketProblems = lists.Set(bucket)
	for _, fault := range Faults(&f.Cluster, func(b *api.BrokerView) bool { _, ok := f.Reports[b.ID]; return ok }) {
		v.Problems = append(v.Problems, f.explain(fault)...)
	}
	if !v.OwnTopics {
		reported = append(f.withDemoted(reported), f.differentSettings()...)
		reported = append(reported, f.fewInternalReplicas()...)
		reported = append(reported, f.lateErasures()...)
		reported = append(reported, unspreadVoters(&f.Cluster)...)
		reported = append(reported, sharedMachines(f.brokersWithMachines())...)
	}
	v.Problems = append(v.Problems, slices.Concat(reported,
		f.unreachableFactors(), f.throttledReplicas(), f.withoutSpareReplicas(), f.singleReplicas())...)
	c.date(v.Problems, f.Now, v.OwnTopics)
	if v.OwnTopics {
		restrict(v.Problems)
	}
	slices.SortStableFunc(v.Problems, WorstFirst)
	if len(v.Problems) > 0 {
		v.Status = v.Problems[0].Severity
	}
	return v
}

// builder returns a builder for problems of partitions that concern no particular node.
func (f *Facts) builder() *Builder { return NewBuilder(kafka.NoLeader, f.Visible).About(f.About) }

// servesClients reports whether nothing is known that refuses clients regardless of the replicas.
// Without a controller, leaders cannot renew their leases. A node's critical problem, such as a
// full disk, refuses them too.
func (f *Facts) servesClients() bool {
	for _, r := range f.Reports { // map order does not matter here
		if slices.ContainsFunc(r.Problems, func(p api.HealthProblem) bool { return p.Severity == critical }) {
			return false
		}
	}
	return !f.Cluster.Outdated()
}

// explain converts a fault into health problems, limited to what the client may see.
func (f *Facts) explain(fault Fault) []api.HealthProblem {
	switch fault.kind.name {
	case offline.name, underReplicated.name:
		if fault.kind == &underReplicated && f.Cluster.Offline > 0 {
			return nil // one pass finds the problems of all partitions
		}
		problems := partitionProblems(f.Image, f.builder())
		for i := range problems {
			if p := &problems[i]; p.Kind == underReplicated.name && f.servesClients() {
				p.Next = "Clients can read and write. " + p.Next
			}
		}
		return problems
	case noController.name:
		return Finding{
			Kind:    fault.kind,
			Since:   f.ControllerSince,
			AtLeast: true, // the node notices the loss only after a timeout
			Why: fmt.Sprintf("Node %d reaches no majority of the voters %s. Without a controller, no leader is elected "+
				"and metadata cannot change; this node's view of the cluster is stale.", f.Cluster.Node, list(f.Cluster.Voters)),
		}.inCluster()
	case staleView.name:
		why := "It does not get or apply the controller's updates, so the other facts here may be out of date."
		return Finding{Kind: &staleView, Why: why}.onNode(fault.node)
	case silent.name:
		return Finding{Kind: &silent, Why: fmt.Sprint(cmp.Or(f.Silent[fault.node], errUnasked))}.onNode(fault.node)
	case fenced.name:
		b := f.Image.Broker(fault.node)
		if f.Visible != nil || b == nil {
			return nil
		}
		finding := Finding{Kind: &fenced, Since: b.Since, Why: b.Reason}
		if symptoms := f.Cluster.Broker(b.ID).Symptoms; symptoms != "" {
			finding.Kind, finding.Why = &fencedAlive, Join(b.Reason, symptoms)
		}
		// If the broker has registered again since it was fenced, Since is the time of the
		// registration, and the outage may be older.
		if int64(b.StateOffset) == int64(b.Epoch) {
			finding.Kind, finding.AtLeast = &starting, true
		}
		return finding.onNode(b.ID)
	case bucketFails.name:
		if f.Visible == nil {
			return Finding{Kind: &bucketFails, Why: fault.why}.inCluster()
		}
	}
	return nil // withDemoted explains demoted nodes
}

var errUnasked = errors.New("the node came up after the check had begun; repeat the check")

// differentFiles returns a problem if the nodes that have an apply.file disagree about its content.
func (f *Facts) differentFiles() []api.HealthProblem {
	nodes := map[string][]kafka.BrokerID{}
	for _, id := range slices.Sorted(maps.Keys(f.Reports)) {
		if digest := f.Reports[id].ApplyDigest; digest != "" {
			nodes[digest] = append(nodes[digest], id)
		}
	}
	if len(nodes) < 2 {
		return nil
	}
	var groups []string
	for _, ids := range nodes {
		groups = append(groups, "("+list(ids)+")")
	}
	slices.Sort(groups)
	why := "Nodes with equal files: " + strings.Join(groups, ", ") +
		". Where the files disagree, the node that starts or reads its file last wins."
	return Finding{Kind: &filesDiffer, Why: why}.inCluster()
}

// date fills in the problems' missing start times. It uses the time of the check that first saw the
// problem, provided that all later checks saw it too. Checks limited to a client's own topics are
// not remembered, because their results differ between clients.
func (c *Checker) date(problems []api.HealthProblem, now time.Time, ownTopics bool) {
	c.mu.Lock()
	defer c.mu.Unlock()
	seen := map[problemKey]sighting{}
	if ownTopics { // a check of only some topics does not show that the other problems have ended
		maps.Copy(seen, c.mu.seen)
		maps.DeleteFunc(seen, func(_ problemKey, s sighting) bool { return now.Sub(s.last) > checkPause })
	}
	for i := range problems {
		p := &problems[i]
		if p.Since.IsZero() {
			p.Since, p.AtLeast = now, true
			if key := (problemKey{p.Kind, p.Summary}); !ownTopics || p.Kind == silent.name {
				if s, ok := c.mu.seen[key]; ok && now.Sub(s.last) <= checkPause {
					p.Since = s.first
				}
				seen[key] = sighting{p.Since, now}
			}
		}
		p.Since = p.Since.UTC()
	}
	c.mu.seen = seen
}

// restrict removes the details and advice that a client without Describe on the cluster may not
// see. Causes can name other clients, files and buckets.
func restrict(problems []api.HealthProblem) {
	for i := range problems {
		p := &problems[i]
		p.Why, p.Next, p.Command = "", "Tell the operator of the cluster.", ""
	}
}

// Settings has a digest of each key that must be equal on all nodes. Nodes send it to each other as
// JSON.
type Settings map[string]string

// ApplyFileKey is the key in Settings that has the digest of apply.file's content.
const ApplyFileKey = "apply.file"

// Differences returns the keys in which nodes differ, sorted. A node that sends no digest for a
// key, perhaps because it runs another release, is ignored for that key.
func Differences(nodes map[kafka.BrokerID]Settings) []api.Difference {
	byKey, groupOf := map[string][][]kafka.BrokerID{}, map[[2]string]int{}
	for _, id := range slices.Sorted(maps.Keys(nodes)) {
		for key, digest := range nodes[id] {
			i, ok := groupOf[[2]string{key, digest}]
			if !ok {
				i, byKey[key] = len(byKey[key]), append(byKey[key], nil)
				groupOf[[2]string{key, digest}] = i
			}
			byKey[key][i] = append(byKey[key][i], id)
		}
	}
	all := []api.Difference{}
	for _, key := range slices.Sorted(maps.Keys(byKey)) {
		if len(byKey[key]) > 1 {
			all = append(all, api.Difference{Key: key, Nodes: byKey[key]})
		}
	}
	return all
}

// DifferenceText returns a text such as "acl differs between nodes 1, 2 and node 3".
func DifferenceText(d api.Difference) string {
	return d.Key + " differs between " + strings.Join(lists.Map(d.Nodes, nodeList), " and ")
}

// differentSettings returns the problems of keys that must be equal.
func (f *Facts) differentSettings() []api.HealthProblem {
	problems := f.differentFiles()
	var texts []string
	for _, d := range f.Differences {
		if d.Key != ApplyFileKey || problems == nil {
			texts = append(texts, DifferenceText(d))
		}
	}
	if texts == nil {
		return problems
	}
	return append(problems, Finding{Kind: &settingsDiffer, Why: strings.Join(texts, "; ")}.inCluster()...)
}
