package web

import (
	"cmp"
	"net/http"
	"net/url"
	"slices"
	"strconv"
	"strings"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
)

// Request is a request that has passed the checks of its route.
//
// Its methods decide what the client sees. As over Kafka, each topic, group and transactional ID
// needs a permission of its own, and so does a configuration. DESCRIBE on the cluster adds the
// state of the nodes, in which topics and groups appear by name, as in DescribeLogDirs and
// ListGroups.
type Request struct {
	*http.Request
	W      http.ResponseWriter
	Client Client
	Status int // the response's HTTP status if the handler succeeds; 200 by default
	// DescribesCluster says that the client may read the state of the nodes. It is set only for
	// [Filtered] routes.
	DescribesCluster bool

	// Set by [Request.Accept]:
	DryRun bool
	Flags  map[string]bool

	node  *Node
	route *Route
}

// RestartDeadline restarts the write deadline, so that the client has the full time to read what is
// written next.
func (r *Request) RestartDeadline() {
	_ = http.NewResponseController(r.W).SetWriteDeadline(time.Now().Add(r.node.server.answerMax))
}

// ClearDeadlines removes the connection's deadlines, so that a handler can run for longer than the
// read timeout.
func (r *Request) ClearDeadlines() {
	control := http.NewResponseController(r.W)
	_ = control.SetReadDeadline(time.Time{}) // a read deadline would end the request's context
	_ = control.SetWriteDeadline(time.Time{})
}

// Forwarded reports whether another node has sent the request with [Client.Get]. The handler must
// not ask further nodes.
func (r *Request) Forwarded() bool { return callerOf(r.Request).via == viaPeer }

// While cancels the context of a read request soon after permitted begins to return false.
func (r *Request) While(permitted func() bool) { callerOf(r.Request).while(permitted) }

// MayRead returns a refusal unless the client has a permission, or the node does not check its
// reads; see http.reads.authorize.
func (r *Request) MayRead(o acl.Operation, resource acl.Resource, name string) error {
	if callerOf(r.Request).unchecked {
		return nil
	}
	return r.Client.Require(o, resource, name)
}

// Permissions returns a function that is like MayRead, for many resources of one type.
func (r *Request) Permissions(resource acl.Resource) func(o acl.Operation, name string) bool {
	all := callerOf(r.Request).unchecked
	return func(o acl.Operation, name string) bool { return all || r.Client.May(o, resource, name) }
}

// Describable returns a function that reports whether the client may describe a resource.
func (r *Request) Describable(resource acl.Resource) func(name string) bool {
	may := r.Permissions(resource)
	return func(name string) bool { return may(acl.Describe, name) }
}

// VisibleTopics is like Describable, for a caller that asks about each topic many times.
func (r *Request) VisibleTopics() func(topic string) bool {
	check, known := r.Describable(acl.Topic), map[string]bool{}
	return func(topic string) bool {
		may, ok := known[topic]
		if !ok {
			may = check(topic)
			known[topic] = may
		}
		return may
	}
}

// HiddenFailure replaces the text of a failure for a client that may not describe the cluster.
const HiddenFailure = "the cause is shown with the permission DESCRIBE on the cluster"

// ShownFailure returns the text of a failure if the client may describe the cluster. Failures name
// files, the bucket and its objects, also those of other topics.
func (r *Request) ShownFailure(text string) string {
	if r.DescribesCluster {
		return text
	}
	return HiddenFailure
}

// Topic returns the topic that the path names. It checks the permission first, so that a refusal
// does not reveal whether the topic exists.
func (r *Request) Topic(img *metadata.Image, o acl.Operation) (*metadata.Topic, error) {
	if err := r.MayRead(o, acl.Topic, r.PathValue("topic")); err != nil {
		return nil, err
	}
	t, err := FindTopic(img, r.PathValue("topic"))
	return t, WithoutCode(err)
}

// FindTopic returns a topic, or a refusal with status 404.
func FindTopic(img *metadata.Image, name string) (*metadata.Topic, error) {
	if t := img.Topic(name); t != nil {
		return t, nil
	}
	if err := kafka.CheckTopicName(name); err != nil {
		return nil, Refuse(http.StatusNotFound, kafka.ErrUnknownTopicOrPartition.With("%q is not a valid topic name", name))
	}
	return nil, Refuse(http.StatusNotFound, kafka.ErrUnknownTopicOrPartition.With("there is no topic %s", name))
}

// FindNode returns the registered broker whose ID is text, or a refusal with status 404.
func FindNode(img *metadata.Image, text string) (kafka.BrokerID, error) {
	id, err := strconv.ParseInt(text, 10, 32)
	if err == nil && img.Broker(kafka.BrokerID(id)) != nil {
		return kafka.BrokerID(id), nil
	}
	var ids []string
	for b := range img.Brokers() {
		ids = append(ids, strconv.Itoa(int(b.ID)))
	}
	return 0, Refuse(http.StatusNotFound,
		kafka.ErrBrokerIDNotRegistered.With("there is no node %s; the nodes are %s", text, strings.Join(ids, ", ")))
}

// The number of topics, partitions, subjects or clients on a page.
const (
	PageDefault = 100
	PageMax     = 1000
)

// Query parses the parameters of a request, and keeps the first error.
type Query struct {
	url.Values
	Err error
}

// Query returns a parser of the request's parameters.
func (r *Request) Query() Query { return Query{Values: r.URL.Query()} }

// PageLimit returns the parameter limit of a list that has the usual page sizes.
func (q *Query) PageLimit() int { return q.Number("limit", PageDefault, 1, PageMax) }

// Number returns an integer parameter, which must be between least and most. If the parameter is
// missing, it returns the argument absent.
func (q *Query) Number(name string, absent, least, most int) int {
	if q.Get(name) == "" {
		return absent
	}
	n, err := strconv.Atoi(q.Get(name))
	if q.Err == nil && (err != nil || n < least || n > most) {
		q.Err = RefuseField(name, "want a number from %d to %d, not %q", least, most, Clip(q.Get(name)))
	}
	return n
}

// Flag returns a boolean parameter. If the parameter is missing, it returns the argument absent.
func (q *Query) Flag(name string, absent bool) bool {
	text := cmp.Or(q.Get(name), strconv.FormatBool(absent))
	if q.Err == nil && text != "true" && text != "false" {
		q.Err = RefuseField(name, "want true or false")
	}
	return text == "true"
}

// KnownParameters returns the query of a request, which may have only the given parameters.
func (r *Request) KnownParameters(known ...string) (url.Values, error) {
	query, err := url.ParseQuery(r.URL.RawQuery)
	if err != nil {
		return nil, RefuseField("query", "%v", err)
	}
	for name := range query {
		if !slices.Contains(known, name) {
			return nil, RefuseField(name, "unknown parameter; want %s", cmp.Or(strings.Join(known, ", "), "none"))
		}
	}
	return query, nil
}
