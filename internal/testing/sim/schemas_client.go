package sim

import (
	"encoding/json"
	"errors"
	"fmt"
	"math/rand/v2"
	"net/http"
	"slices"
	"sync"
	"time"

	"chronik/internal/testing/sim/simnet"
)

const (
	schemasPort  = 8081
	otherContext = ":.other:"
)

// registry is the history of the schema registry.
type registry struct {
	*nemesis
	history  sync.Mutex
	subjects []*subject
	meanings map[schemaID]string // the text that an ID has had in any response
	acked    int                 // changes
}

type schemaID struct {
	context string
	id      int
}

// stage is a part of a subject's life.
type stage string

const (
	absent  stage = "absent"
	present stage = "present"
	hidden  stage = "deleted softly"
)

// subject has one schema, which no other subject has. Only its client changes it, and not after a
// request with an unknown outcome, which may take effect at any later time.
type subject struct {
	context, name string
	id            int     // 0 unless its registration was acknowledged
	stages        []stage // in which it may be
}

func (s *subject) text() string { return fmt.Sprintf(`{"type":"fixed","name":%q,"size":1}`, s.name) }

// see notes that a response has a text with an ID.
func (r *registry) see(id schemaID, text string) {
	r.history.Lock()
	defer r.history.Unlock()
	if old, ok := r.meanings[id]; ok && old != text {
		r.fail("invariant 33: the ID %s%d has two meanings: %s and %s", id.context, id.id, old, text)
	}
	r.meanings[id] = text
}

// schemaClient uses the REST API without retries.
type schemaClient struct {
	*registry
	process *simnet.Process
	rng     *rand.Rand
	own     []*subject // those that are known to be present or hidden
}

func (c *schemaClient) anyNode() *node { return c.nodes[c.rng.IntN(len(c.nodes))] }

// work makes one change, and reads an ID.
func (c *schemaClient) work() {
	if len(c.own) == 0 || c.rng.IntN(2) == 0 {
		if s, err := c.register(c.anyNode(), []string{"", "", otherContext}[c.rng.IntN(3)]); err == nil {
			c.own = append(c.own, s)
		}
	} else if s := c.recent(); c.delete(c.anyNode(), s) != nil || s.stages[0] == absent {
		c.own = slices.DeleteFunc(c.own, func(o *subject) bool { return o == s })
	}
	if len(c.own) > 0 {
		_ = c.lookUp(c.anyNode(), c.recent()) // reports a wrong response itself
	}
}

func (c *schemaClient) recent() *subject { return c.own[max(0, len(c.own)-1-c.rng.IntN(3))] }

func (c *schemaClient) register(n *node, context string) (*subject, error) {
	c.history.Lock()
	s := &subject{context: context, name: fmt.Sprint("s", len(c.subjects)), stages: []stage{absent}}
	c.subjects = append(c.subjects, s)
	c.history.Unlock()
	var got struct{ ID int }
	err := c.change(s, present, func() error {
		return c.call(n, "POST", "/subjects/"+context+s.name+"/versions", fmt.Sprintf(`{"schema":%q}`, s.text()), &got)
	})
	if s.id = got.ID; err == nil {
		c.see(schemaID{context, s.id}, s.text())
	}
	return s, err
}

// delete deletes a subject or its version: softly, or if that has happened, permanently.
func (c *schemaClient) delete(n *node, s *subject) error {
	path, next := "/subjects/"+s.context+s.name+[]string{"", "/versions/1"}[c.rng.IntN(2)], hidden
	if s.stages[0] == hidden {
		path, next = path+"?permanent=true", absent
	}
	return c.change(s, next, func() error { return c.call(n, "DELETE", path, "", new(any)) })
}

func (c *schemaClient) purge(n *node, s *subject) error {
	if err := c.delete(n, s); err != nil {
		return err
	}
	return c.delete(n, s)
}

func (c *schemaClient) change(s *subject, next stage, request func() error) error {
	s.stages = append(s.stages, next)
	if err := request(); err != nil {
		return err
	}
	s.stages = []stage{next}
	c.history.Lock()
	defer c.history.Unlock()
	c.acked++
	return nil
}

// lookUp reads an ID as a deserializer does that does not know the context.
func (c *schemaClient) lookUp(n *node, s *subject) error {
	var got struct{ Schema string }
	err := c.call(n, "GET", fmt.Sprintf("/schemas/ids/%d?subject=%s", s.id, s.name), "", &got)
	if err == nil {
		c.see(schemaID{s.context, s.id}, got.Schema)
	}
	return err
}

// compareViews checks that all nodes have the same schemas, and that these fit the history.
func (c *schemaClient) compareViews() error {
	type version struct {
		Subject, Schema string
		ID              int
		Deleted         bool
	}
	var first []version
	for _, n := range c.nodes {
		// A node that is not yet connected to the leader again may return what it has.
		within(convergeLimit, 100*time.Millisecond, func() bool { return n.image() != nil && n.running().broker.InSync() == nil })
		var got []version
		var err error
		if !within(convergeLimit, time.Second, func() bool {
			err = c.call(n, "GET", "/schemas?deleted=true&subjectPrefix=:*:", "", &got)
			return err == nil
		}) {
			return fmt.Errorf("node %d does not list its schemas: %w", n.id, err)
		}
		if n.id == 1 {
			first = got
		} else if !slices.Equal(got, first) {
			return fmt.Errorf("nodes 1 and %d have different schemas, %d and %d", n.id, len(first), len(got))
		}
	}
	found := map[string]version{}
	for _, v := range first {
		found[v.Subject] = v
	}
	for _, s := range c.subjects {
		v, exists := found[s.context+s.name]
		is := absent
		if exists {
			is = map[bool]stage{false: present, true: hidden}[v.Deleted]
			c.see(schemaID{s.context, v.ID}, v.Schema)
		}
		if !slices.Contains(s.stages, is) || exists && (v.Schema != s.text() || s.id != 0 && v.ID != s.id) {
			return fmt.Errorf("subject %s is %s (%+v), want one of %q with the ID %d", s.name, is, v, s.stages, s.id)
		}
	}
	return nil
}

// call sends a request on a new connection. All requests are valid, so a refusal is a violation;
// after any other error the outcome is unknown.
func (c *schemaClient) call(n *node, method, path, body string, result any) error {
	status, text, err := exchangeHTTP(c.process, fmt.Sprintf("%s:%d", n.ip, schemasPort), method, path, body, 5*time.Second,
		http.Header{"Confluent-Accept-Unknown-Properties": {"true"}})
	c.trace.note("n%d: %s %s: %d %.200s %v", n.id, method, path, status, text, err)
	switch {
	case err != nil:
		return err
	case status == http.StatusOK:
		return json.Unmarshal(text, result)
	case status < http.StatusInternalServerError:
		c.fail("invariant 33: node %d refuses %s %s: %s", n.id, method, path, text)
	}
	return errors.New(string(text))
}
