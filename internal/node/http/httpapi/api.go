package httpapi

import (
	"encoding/json"
	"fmt"
	"net/http"
	"strconv"
	"time"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/restproxy"
)

const (
	requestsMax   = 8 // /v1 requests in progress, without event streams
	topicsDefault = 1000
	topicsMax     = 10_000
)

func getCluster(c *Components, _ *http.Request) (any, int, error) { return clusterView(c), 0, nil }

func getTopics(c *Components, r *http.Request) (any, int, error) {
	limit := topicsDefault
	if given := r.URL.Query().Get("limit"); given != "" {
		n, err := strconv.Atoi(given)
		if err != nil || n < 1 || n > topicsMax {
			return nil, http.StatusBadRequest, fmt.Errorf("limit=%s: want 1 to %d", given, topicsMax)
		}
		limit = n
	}
	v := topicsView(c.Metadata.Image(), r.URL.Query().Get("after"), limit, c.describable(r, acl.Topic))
	for i := range v.Topics {
		v.Topics[i] = c.shownTopic(r, v.Topics[i])
	}
	return v, 0, nil
}

func getTopic(c *Components, r *http.Request) (any, int, error) {
	img := c.Metadata.Image()
	t, status, err := c.topicWithRight(r, img, acl.Describe)
	if err != nil {
		return nil, status, err
	}
	v := topicDetail(img, t)
	v.TopicView = c.shownTopic(r, v.TopicView)
	return v, 0, nil
}

func getExplanation(c *Components, r *http.Request) (any, int, error) {
	img := c.Metadata.Image()
	t, status, err := c.topicWithRight(r, img, acl.Describe)
	if err != nil {
		return nil, status, err
	}
	index, err := strconv.ParseInt(r.PathValue("partition"), 10, 32)
	if err != nil {
		return nil, http.StatusBadRequest, fmt.Errorf("%q is not a partition number", r.PathValue("partition"))
	}
	p := t.Partitions.At(int32(index))
	if p == nil {
		return nil, http.StatusNotFound, fmt.Errorf("topic %s has no partition %d, only 0 to %d", t.Name, index, t.Partitions.Len()-1)
	}
	local, transaction := c.replica(t.TopicPartition(p.Index))
	e := explain(c, img, t, p, local, transaction)
	c.explainContinuation(r, &e, local)
	if img.Mirrors(t) && c.Mirror != nil {
		c.explainMirror(r, &e, c.Mirror.Waits(t.TopicPartition(p.Index)))
	}
	c.explainStorage(r, &e, t.TopicPartition(p.Index))
	c.explainPublisher(r, &e, t)
	c.explainLink(r, &e, img, t, p)
	if p.Reassignment != nil && c.Balancer != nil {
		e.WaitsFor = append(e.WaitsFor, c.Balancer.Explain(r.Context(), t.TopicPartition(p.Index), p.Reassignment))
	}
	return e, 0, nil
}

func findTopic(img *metadata.Image, name string) (*metadata.Topic, error) {
	if t := img.Topic(name); t != nil {
		return t, nil
	}
	if err := kafka.CheckTopicName(name); err != nil {
		return nil, fmt.Errorf("%q is not a valid topic name", name)
	}
	return nil, fmt.Errorf("there is no topic %s", name)
}

// statusRefused is the status that a function passed to respond returns with a refusal. The refusal
// carries the real HTTP status.
const statusRefused = -1

// respond returns a handler that writes the result of get, or its error with the status, as JSON.
// The number of concurrent calls is limited.
func (s *Server) respond(get func(*Components, *http.Request) (result any, status int, err error)) http.HandlerFunc {
	return s.limited(s.slots, func(w http.ResponseWriter, r *http.Request) {
		c := s.opened(w)
		if c == nil {
			return
		}
		result, status, err := get(c, r)
		_ = http.NewResponseController(w).SetWriteDeadline(time.Now().Add(s.answerMax)) // get may have taken a while
		switch {
		case err == nil:
			reply(w, http.StatusOK, result)
		case status == statusRefused:
			s.refuseClient(w, r, err)
		default:
			fail(w, status, "%v", err)
		}
	})
}

// opened returns the components. Until the metadata are open, opened responds with 503 and returns
// nil.
func (s *Server) opened(w http.ResponseWriter) *Components {
	if c := s.components.Load(); c != nil {
		return c
	}
	why := "the node is starting"
	if s.opts.Ready != nil {
		if err := s.opts.Ready(); err != nil {
			why = err.Error()
		}
	}
	w.Header().Set("Retry-After", "1")
	fail(w, http.StatusServiceUnavailable, "%s", why)
	return nil
}

func fail(w http.ResponseWriter, status int, format string, args ...any) {
	reply(w, status, api.Problem{Error: fmt.Sprintf(format, args...)})
}

func reply(w http.ResponseWriter, status int, v any) {
	if p, ok := v.(api.Problem); ok {
		if _, catalog := w.(catalogWriter); catalog {
			v = catalogProblem(status, p.Error)
		} else if _, proxy := w.(proxyWriter); proxy {
			v = restproxy.Refusal(status, p.Error)
		}
	}
	body, err := json.MarshalIndent(v, "", "  ")
	if err != nil {
		fail(w, http.StatusInternalServerError, "encode the response: %v", err)
		return
	}
	w.Header().Set("Content-Type", "application/json")
	w.Header().Set("Content-Length", strconv.Itoa(len(body)+1))
	w.Header().Set("Cache-Control", "no-store")
	w.Header().Set("X-Content-Type-Options", "nosniff")
	w.WriteHeader(status)
	_, _ = w.Write(append(body, '\n')) // an error means that the client has disconnected
}
