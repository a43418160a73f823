package apply

import (
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/human"
	"chronik/internal/base/lists"
	"chronik/internal/cli/schema"
	"chronik/internal/cli/state"
	"chronik/internal/node/admin"
	"chronik/internal/node/http/api"
	"chronik/internal/node/retention"
)

// The actions of changes.
const (
	create = "create"
	alter  = "alter"
	remove = "delete"
)

// change is one difference between the file and the cluster, and a row of --json.
type change struct {
	Action  string    `json:"action"`
	Name    string    `json:"name"` // such as "topic orders"
	Details []string  `json:"details,omitempty"`
	Losses  []string  `json:"losses,omitempty"` // why the change can delete records
	Amount  *api.Loss `json:"amount,omitempty"` // how much data the change deletes immediately
	Deletes bool      `json:"deletes"`          // the change deletes data, so it needs a confirmation
	Done    bool      `json:"done"`

	place state.Place
	// affectsRetention is set if the change has a key that decides which records topics keep.
	affectsRetention bool
	held             bool                        // run skips this change
	shortened        map[string]retention.Change // how the change shortens retention, by topic
}

func (c *change) failed(err error) error {
	if err == nil {
		return nil
	}
	if c.place == (state.Place{}) {
		return fmt.Errorf("%s %s: %w", c.Action, c.Name, err)
	}
	return c.place.Errorf("%w", err)
}

// step is a set of changes that do not depend on each other. Its function send makes them, and
// returns an error for each. If check is set, send changes nothing, and returns the errors that the
// cluster can foresee.
type step struct {
	changes []*change
	send    func(ctx context.Context, at []int, check bool) ([]error, error) // at lists indexes into changes
	whole   bool                                                             // the changes must not be split into batches
}

// item is a change with its part of a request.
type item[T any] struct {
	*change
	part T
}

// addStep adds a step that passes the parts of its items to send, such as a method of the client.
func addStep[T any](p *plan, items []item[T], send func(admin.Client, context.Context, ...T) ([]error, error)) {
	s := step{send: func(ctx context.Context, at []int, check bool) ([]error, error) {
		parts := lists.Map(at, func(i int) T { return items[i].part })
		return send(p.Dry(check), ctx, parts...)
	}}
	s.changes = lists.Map(items, func(it item[T]) *change { return it.change })
	p.steps = append(p.steps, s)
}

// plan has the steps that make a cluster match a file.
type plan struct {
	*cluster
	want  *state.State
	prune bool

	steps    []step
	unlisted []string // what the file lacks and the run keeps
	notes    []string // warnings that do not stop the run
	unmet    []error  // demands of the file that no step can meet
	// unchecked means that the registry cannot check the changes of schemas.
	unchecked bool
	// open has the fields of the file that cannot be applied, or whose changes are held back.
	open map[string]bool

	changesAccess bool    // a step changes ACLs, roles or super users
	clusterChange *change // nil if the cluster's configuration stays
	// noDeadLetters has the topics that the plan deletes, or leaves unable to take dead letters.
	noDeadLetters map[string]bool
}

// newPlan reads only the parts of the cluster that the file has sections for. user is nil for the
// node itself.
func newPlan(ctx context.Context, c *cluster, want *state.State, prune bool, user *login) (*plan, error) {
	p := &plan{cluster: c, want: want, prune: prune, open: map[string]bool{}, noDeadLetters: map[string]bool{}}
	// Schemas come before the topics that validate records. ACLs come after the changes that they
	// may forbid, and topics are deleted only if all else has succeeded.
	if err := p.planSchemas(ctx); err != nil {
		return nil, err
	}
	deleteTopics, err := p.planTopics(ctx)
	if err != nil {
		return nil, err
	}
	if err := p.planGroups(ctx); err != nil {
		return nil, err
	}
	if err := p.planQuotas(ctx); err != nil {
		return nil, err
	}
	removeAccess, err := p.planAccess(ctx, user)
	if err != nil {
		return nil, err
	}
	deleteTopics()
	removeAccess()
	return p, nil
}

func (p *plan) planSchemas(ctx context.Context) error {
	if p.want.Schemas == nil || len(p.want.Schemas) == 0 && !p.prune {
		return nil
	}
	client, err := p.registry(ctx)
	if len(p.want.Schemas) == 0 && noRegistry(err) {
		return nil
	} else if err != nil {
		return fmt.Errorf("the file has schemas: %w", err)
	}
	d, err := schema.Compare(ctx, client, p.want.Schemas, p.prune)
	if err != nil {
		return err
	}
	p.unlisted, p.unchecked = append(p.unlisted, d.Unlisted...), len(d.Steps) > 0 && !d.Checked()
	for _, s := range d.Steps {
		next := step{whole: true, send: func(ctx context.Context, at []int, check bool) ([]error, error) {
			return make([]error, len(at)), s.Run(ctx, check)
		}}
		for _, c := range s.Changes {
			row := &change{Action: alter, Name: "schema " + c.Name, Details: []string{c.Text}, Deletes: c.Deletes, place: c.Place}
			if c.Adds {
				row.Action = create
			} else if c.Deletes {
				row.Action = remove
			}
			next.changes = append(next.changes, row)
		}
		p.steps = append(p.steps, next)
	}
	return nil
}

// cannot records a requirement in the file that no step can meet.
func (p *plan) cannot(at state.Place, format string, args ...any) {
	p.unmet, p.open[at.Field] = append(p.unmet, at.Errorf(format, args...)), true
}

func (p *plan) changes() []*change {
	all := []*change{}
	for _, s := range p.steps {
		all = append(all, s.changes...)
	}
	return all
}

// errorsShown limits the errors of a run.
const errorsShown = 20

// check returns the errors that the cluster foresees.
func (p *plan) check(ctx context.Context) (errs []error) {
	for _, s := range p.steps {
		errs = append(errs, s.run(ctx, true)...)
	}
	return errs
}

// run makes the changes. It ends after a step with errors, on which later steps may depend.
func (p *plan) run(ctx context.Context) error {
	for _, s := range p.steps {
		if errs := s.run(ctx, false); len(errs) > 0 {
			return joinSome(errs)
		}
	}
	return nil
}

func (s step) run(ctx context.Context, check bool) (errs []error) {
	var due []int
	for i, c := range s.changes {
		if !c.held {
			due = append(due, i)
		}
	}
	size := batchMax
	if s.whole {
		size = max(1, len(due))
	}
	for at := range slices.Chunk(due, size) {
		results, err := s.send(ctx, at, check)
		if err == nil && len(results) != len(at) {
			err = fmt.Errorf("the response has %d results for %d changes", len(results), len(at))
		}
		if err != nil {
			return append(errs, s.changes[at[0]].failed(err))
		}
		for n, i := range at {
			if results[n] != nil {
				errs = append(errs, s.changes[i].failed(results[n]))
			} else if !check {
				s.changes[i].Done = true
			}
		}
	}
	return errs
}

func joinSome(errs []error) error {
	if more := len(errs) - errorsShown; more > 0 {
		errs = append(errs[:errorsShown:errorsShown], fmt.Errorf("and %s", human.Count(more, "more error")))
	}
	return errors.Join(errs...)
}

// String returns the change on one line.
func (c *change) String() string {
	text := c.Action + " " + c.Name
	if len(c.Details) > 0 {
		text += " (" + strings.Join(c.Details, "; ") + ")"
	}
	return text
}

func (c *change) loses(losses ...string) {
	c.Losses, c.Deletes = append(c.Losses, losses...), c.Deletes || len(losses) > 0
}

// shortens records that a change shortens a topic's retention, and so may delete records.
func (c *change) shortens(topic string, before, after retention.Keeping) {
	if c.shortened == nil {
		c.shortened = map[string]retention.Change{}
	}
	c.shortened[topic] = retention.Change{Before: before, After: after}
}

// countLosses estimates, for each change that deletes records, how many it deletes.
func (p *plan) countLosses(ctx context.Context) {
	topics := map[string]retention.Change{}
	for _, c := range p.changes() {
		maps.Copy(topics, c.shortened)
	}
	losses := retention.Count(ctx, p.Client, topics, time.Now())
	for _, c := range p.changes() {
		var sum api.Loss
		var hastenings []string
		for topic, change := range c.shortened {
			sum = sum.Add(losses[topic])
			if losses[topic].Records > 0 {
				hastenings = append(hastenings, change.Hastenings()...)
			}
		}
		c.loses(lists.Set(hastenings)...)
		if len(c.shortened) > 0 && len(c.Losses) > 0 {
			c.Amount = &sum
		}
	}
}
