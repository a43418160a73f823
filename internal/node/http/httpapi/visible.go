package httpapi

import (
	"net/http"

	"chronik/internal/base/acl"
	"chronik/internal/cluster/metadata"
	"chronik/internal/coord/schemas"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/kafka/kafkaapi"
)

// This file decides what a client sees. As over Kafka, each topic, group and transactional ID needs
// a right of its own, and so does a configuration. The right to describe the cluster adds the state
// of the nodes, in which topics and groups appear by name, as in DescribeLogDirs and ListGroups.

// clientFor returns the client of a request to a route that is declared with readAs.
func clientFor(r *http.Request) *kafkaapi.Conn {
	if who := callerOf(r).login; who != nil {
		return clientOf(r, who.principal)
	}
	return clientOf(r, auth.Anonymous)
}

// mayDescribeCluster reports whether the client of a route that is declared with readAs may read
// the state of the nodes.
func (*Components) mayDescribeCluster(r *http.Request) bool { return callerOf(r).describes }

// mayRead returns a refusal unless the client has a right, or needs none: see http.reads.authorize.
func (c *Components) mayRead(r *http.Request, o acl.Operation, resource acl.Resource, name string) error {
	if callerOf(r).unchecked {
		return nil
	}
	return c.checkAccess(clientFor(r), o, resource, name)
}

// rights returns a function that is like mayRead, for many resources of a type.
func (c *Components) rights(r *http.Request, resource acl.Resource) func(o acl.Operation, name string) bool {
	all, client := callerOf(r).unchecked, clientFor(r)
	return func(o acl.Operation, name string) bool {
		return all || c.API.CheckAccess(client, o, resource, name) == nil
	}
}

// describable returns a function that reports whether the client may describe a resource.
func (c *Components) describable(r *http.Request, resource acl.Resource) func(name string) bool {
	may := c.rights(r, resource)
	return func(name string) bool { return may(acl.Describe, name) }
}

// visibleTopics is like describable, for a caller that asks about each topic many times.
func (c *Components) visibleTopics(r *http.Request) func(topic string) bool {
	check, known := c.describable(r, acl.Topic), map[string]bool{}
	return func(topic string) bool {
		may, ok := known[topic]
		if !ok {
			may = check(topic)
			known[topic] = may
		}
		return may
	}
}

// topicRights returns a function that checks a right of the client on a topic.
func (c *Components) topicRights(r *http.Request) func(o acl.Operation, topic string) bool {
	return c.rights(r, acl.Topic)
}

// shownTopic removes from a topic what needs the right to describe its configuration.
func (c *Components) shownTopic(r *http.Request, v api.TopicView) api.TopicView {
	if err := c.mayRead(r, acl.DescribeConfigs, acl.Topic, v.Name); err != nil {
		v.Config, v.ForkOf, v.ConfigWithheld = map[string]string{}, "", err.Error()
	}
	return v
}

// seesClusterConfig reports whether the client may read the keys of brokers.
func (c *Components) seesClusterConfig(r *http.Request) bool {
	return c.mayRead(r, acl.DescribeConfigs, acl.Cluster, acl.ClusterName) == nil
}

// shownLink removes the configuration that a link gives its topics, unless the client may see it.
func (c *Components) shownLink(r *http.Request, v api.LinkView) api.LinkView {
	if !c.seesClusterConfig(r) {
		v.TopicConfig = nil
	}
	return v
}

// topicWithRight returns the topic in the path, or an error with its status. The right is checked
// first, so that a refusal does not reveal whether the topic exists.
func (c *Components) topicWithRight(r *http.Request, img *metadata.Image, o acl.Operation) (*metadata.Topic, int, error) {
	if err := c.mayRead(r, o, acl.Topic, r.PathValue("topic")); err != nil {
		return nil, statusRefused, err
	}
	t, err := findTopic(img, r.PathValue("topic"))
	return t, http.StatusNotFound, err
}

// shownFailure returns the text of a failure if the client may describe the cluster. Failures name
// files, the bucket and its objects, also those of other topics.
func (c *Components) shownFailure(r *http.Request, text string) string {
	if c.mayDescribeCluster(r) {
		return text
	}
	return hiddenFailure
}

const hiddenFailure = "the cause is shown with the right DESCRIBE on the cluster"

// seesSubject returns a function that reports whether a client may read a subject. As at the
// registry's port, the right to describe the cluster does not suffice.
func (c *Components) seesSubject(client *kafkaapi.Conn) func(subject string) bool {
	return func(subject string) bool {
		resource, name := schemas.ResourceOf(subject)
		return c.API.CheckAccess(client, acl.Describe, resource, name) == nil
	}
}
