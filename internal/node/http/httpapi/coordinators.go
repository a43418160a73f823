package httpapi

import (
	"context"
	"fmt"
	"maps"
	"net/http"
	"net/url"
	"slices"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/coord/coordinator"
	"chronik/internal/node/http/api"
)

const (
	// shardsWait bounds how long a list waits for this node's coordinators, and listWait how long
	// it waits for other nodes.
	shardsWait = time.Second
	listWait   = 3 * time.Second

	rowsDefault = 100
	rowsMax     = 10_000
)

// coordinated is a kind of names that have coordinators.
type coordinated struct {
	noun     string
	topic    string // whose leaders are the coordinators
	resource acl.Resource
	unknown  *kafka.Error
}

func groupNames() coordinated {
	return coordinated{"group", kafka.OffsetsTopic, acl.Group, kafka.ErrGroupIDNotFound}
}

func transactionalIDs() coordinated {
	return coordinated{"transactional ID", kafka.TransactionStateTopic, acl.TransactionalID, kafka.ErrTransactionalIDNotFound}
}

func (k coordinated) notFound(name string) error {
	return refuse(http.StatusNotFound, k.unknown.With("there is no %s %s", k.noun, name))
}

func (k coordinated) unavailable(name string) error {
	return refuse(http.StatusServiceUnavailable,
		kafka.ErrCoordinatorNotAvailable.With("%s %s has no coordinator at the moment; try again", k.noun, name))
}

// coordinatorOf returns the node that coordinates a name, according to this node's metadata.
func (c *Components) coordinatorOf(k coordinated, name string) (kafka.BrokerID, error) {
	topic := c.Metadata.Image().Topic(k.topic)
	if topic == nil { // the first use creates the topic
		return kafka.NoLeader, k.notFound(name)
	}
	leader := topic.Partitions.At(coordinator.PartitionFor(name, topic.Partitions.Len())).Leader
	if leader == kafka.NoLeader {
		return leader, k.unavailable(name)
	}
	return leader, nil
}

// whenServing adapts the handler of a route that needs all components, and whose errors are
// refusals.
func whenServing[V any](
	get func(*Components, *http.Request) (V, error),
) func(*Components, *http.Request) (any, int, error) {
	return func(c *Components, r *http.Request) (any, int, error) {
		serving := c.server.serving()
		if serving == nil {
			return nil, http.StatusServiceUnavailable, c.starting()
		}
		v, err := get(serving, r)
		return v, statusRefused, err
	}
}

// atCoordinator returns the result of here on the node that coordinates a name, if the client may
// describe the name.
func atCoordinator[V any](
	c *Components, r *http.Request, k coordinated, name string, here func(context.Context) (V, error),
) (v V, err error) {
	if !c.describable(r, k.resource)(name) {
		return v, c.checkAccess(clientFor(r), acl.Describe, k.resource, name)
	}
	switch node, err := c.coordinatorOf(k, name); {
	case err != nil:
		return v, err
	case node == c.NodeID:
		ctx, cancel := context.WithTimeout(r.Context(), groupsWait)
		defer cancel()
		return here(ctx)
	case forwarded(r): // the nodes' metadata differ
		return v, k.unavailable(name)
	default:
		ctx, cancel := context.WithTimeout(r.Context(), groupsWait+time.Second)
		defer cancel()
		err := c.getFrom(ctx, node, clientFor(r), r.URL.RequestURI(), &v)
		return v, err
	}
}

// fromCoordinators returns the page of each node that coordinates names of a kind, and sentences
// about the nodes without a page.
func fromCoordinators[P any](
	c *Components, r *http.Request, k coordinated, here func(context.Context) P,
) (pages []P, missing []string) {
	ctx, cancel := context.WithTimeout(r.Context(), listWait)
	defer cancel()
	if forwarded(r) {
		return []P{here(ctx)}, nil
	}
	leaders := map[kafka.BrokerID]bool{}
	if topic := c.Metadata.Image().Topic(k.topic); topic != nil {
		for i := range int32(topic.Partitions.Len()) {
			leaders[topic.Partitions.At(i).Leader] = true
		}
	}
	nodes := slices.Sorted(maps.Keys(leaders))
	pages, missing = make([]P, len(nodes)), make([]string, len(nodes))
	var calls sync.WaitGroup
	for i, node := range nodes {
		calls.Go(func() {
			if node == kafka.NoLeader {
				missing[i] = fmt.Sprintf("some %ss are missing: a partition of %s has no leader", k.noun, k.topic)
			} else if node == c.NodeID {
				pages[i] = here(ctx)
			} else if err := c.getFrom(ctx, node, clientFor(r), r.URL.RequestURI(), &pages[i]); err != nil {
				missing[i] = fmt.Sprintf("the %ss of node %d are missing: %v", k.noun, node, err)
			}
		})
	}
	calls.Wait()
	return pages, slices.DeleteFunc(missing, func(s string) bool { return s == "" })
}

// loading returns a sentence if fewer of this node's coordinators have responded than it has.
func (c *Components) loading(k coordinated, responded int) []string {
	if topic := c.Metadata.Image().Topic(k.topic); topic != nil {
		for i := range int32(topic.Partitions.Len()) {
			if topic.Partitions.At(i).Leader == c.NodeID {
				responded--
			}
		}
	}
	if responded >= 0 {
		return nil
	}
	return []string{fmt.Sprintf("some %ss are missing: node %d is loading them", k.noun, c.NodeID)}
}

// listQuery has the parameters that the lists of groups and of transactions share.
type listQuery struct {
	name   string
	states []string // in lower case
	ranked bool     // not sorted by name
	after  *api.PageKey
	limit  int
}

// parseListQuery parses the parameters of a list that can be sorted by name or by rank.
func parseListQuery(values url.Values, rank string, states []string) (q listQuery, err error) {
	numbers := queryReader{Values: values}
	if q.name, q.limit = values.Get("name"), numbers.number("limit", rowsDefault, 1, rowsMax); numbers.err != nil {
		return q, numbers.err
	}
	for _, state := range values["state"] {
		if q.states = append(q.states, strings.ToLower(state)); !slices.Contains(states, strings.ToLower(state)) {
			return q, refuseField("state", "want %s", strings.Join(states, ", "))
		}
	}
	sort := values.Get("sort")
	if q.ranked = sort == rank; !q.ranked && sort != "" && sort != "name" {
		return q, refuseField("sort", "want name or %s", rank)
	}
	if given := values.Get("after"); given != "" {
		after, err := api.ParsePageKey(given)
		if err != nil {
			return q, refuseField("after", "%v", err)
		}
		q.after = &after
	}
	return q, nil
}

// firstRows returns the first rows of a list, and the field next of their page. more says whether
// the list has rows beyond the given ones.
func firstRows[R any](rows []R, more bool, limit int, key func(R) api.PageKey) (page []R, next string) {
	slices.SortFunc(rows, func(a, b R) int { return key(a).Compare(key(b)) })
	rows = slices.CompactFunc(rows, func(a, b R) bool { return key(a) == key(b) }) // a coordinator has moved
	page = rows[:min(limit, len(rows))]
	if len(page) > 0 && (more || len(rows) > limit) {
		next = key(page[len(page)-1]).String()
	}
	return orEmpty(page), next
}
