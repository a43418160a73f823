package console

import (
	"net/http"
	"slices"
	"strconv"
	"strings"

	"chronik/internal/base/contain"
	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func nodeRoutes() []route {
	return []route{
		{path: "nodes", section: "nodes", page: nodesPage, needs: needs{"GET /v1/cluster"}},
		{path: "node", section: "nodes", page: nodePage, needs: needs{"GET /v1/cluster"}},
		{path: "node-drain", section: "nodes", action: drainNode, needs: needs{"PUT /v1/nodes/{node}/drain"}},
		{path: "node-undrain", section: "nodes", action: undrainNode, needs: needs{"DELETE /v1/nodes/{node}/drain"}},
		{path: "node-remove", section: "nodes", action: removeNode, needs: needs{"DELETE /v1/nodes/{node}"}},
		{path: "moves", section: "moves", page: movesPage, needs: needs{"GET /v1/rebalance"}},
		{path: "move-start", section: "moves", action: startMove, needs: needs{"PUT /v1/moves/any/0"}},
		{path: "move-cancel", section: "moves", action: cancelMove, needs: needs{"DELETE /v1/moves/{topic}/0"}},
		{path: "moves-stop", section: "moves", action: stopRebalance, needs: needs{"PATCH /v1/rebalance enabled"}},
		{path: "moves-start", section: "moves", action: startRebalance, needs: needs{"PATCH /v1/rebalance enabled"}},
		{path: "moves-release", section: "moves", action: releasePlaced, needs: needs{"PATCH /v1/rebalance release"}},
	}
}

// nodeRow combines the data about a node from three routes of /v1.
type nodeRow struct {
	api.BrokerView
	Status badge
	Roles  []badge
	Health *api.NodeHealth // nil if the node has not responded
	Rate   *api.RatePoint  // nil if the node has not responded
}

func nodeRows(c *api.ClusterView, h *api.HealthView, rates *api.RatesView) (rows []nodeRow) {
	for _, b := range c.Brokers {
		row := nodeRow{BrokerView: b, Status: badge{"ok", "live"}}
		if i := slices.IndexFunc(h.Nodes, func(n api.NodeHealth) bool { return n.ID == b.ID }); i >= 0 {
			row.Health = &h.Nodes[i]
		}
		if i := slices.IndexFunc(rates.Nodes, func(n api.NodeRates) bool { return n.ID == b.ID }); i >= 0 {
			row.Rate = &rates.Nodes[i].Last
		}
		switch problems := problemsOf(h, b.ID); {
		case b.State != api.StateLive:
			row.Status = badge{"bad", "down"}
		case b.Fault != "":
			row.Status = badge{"warn", "demoted"}
		case row.Health == nil:
			row.Status = badge{"warn", "no answer"}
		case len(problems) > 0:
			row.Status = badge{severityTone(problems[0].Severity), counted(len(problems), "problem")}
		}
		for _, role := range []struct {
			is bool
			badge
		}{
			{b.ID == c.Controller, badge{"", "controller"}}, {b.Draining && b.Replicas > 0, badge{"info", "draining"}},
			{b.Draining && b.Replicas == 0, badge{"info", "drained"}}, {b.Cordoned, badge{"info", "cordoned"}},
			{b.Emptied, badge{"info", "emptied"}}, {c.Stale && b.ID == c.Node, badge{"bad", "stale view"}},
		} {
			if role.is {
				row.Roles = append(row.Roles, role.badge)
			}
		}
		rows = append(rows, row)
	}
	return rows
}

func problemsOf(h *api.HealthView, id kafka.BrokerID) []api.HealthProblem {
	return slices.DeleteFunc(slices.Clone(h.Problems), func(p api.HealthProblem) bool { return p.Node == nil || *p.Node != id })
}

// Disk returns the used share of the node's disk; nil if that is unknown.
func (n nodeRow) Disk() *bar {
	h := n.Health
	if h == nil || h.DiskBytes == 0 {
		return nil
	}
	tone := ""
	if h.FreeBytes < h.DiskBytes/10 {
		tone = "warn"
	}
	return new(newBar(h.DiskBytes-h.FreeBytes, h.DiskBytes, tone))
}

// loadNodes asks the nodes for their health and their rates at the same time, so that an
// unresponsive node delays the page only once.
func loadNodes(r *request, ratesOf string) (h part[api.HealthView], rates part[api.RatesView]) {
	var loading contain.Group
	loading.Go(func() { rates = load[api.RatesView](r, href(v1("rates"), "node", ratesOf)) })
	h = r.health()
	loading.Wait()
	return h, rates
}

func nodesPage(r *request) (*page, error) {
	var view struct {
		Cluster api.ClusterView
		Rows    []nodeRow
		Err     error
	}
	p := &page{Title: "Nodes", Template: "nodes", Data: &view, Command: command("cluster", "status")}
	if err := r.get(v1("cluster"), &view.Cluster); refused(err) {
		return operatorsOnly(p), nil
	} else if err != nil {
		return nil, err
	}
	h, rates := loadNodes(r, "")
	view.Rows, view.Err = nodeRows(&view.Cluster, &h.Value, &rates.Value), h.Err
	return p, nil
}

// nodeParameter returns the parameter "node" in the form that /v1 and commands take.
func nodeParameter(r *request) (kafka.BrokerID, string, error) {
	id, err := number[kafka.BrokerID](r, "node")
	if err != nil || id == nil || *id < 0 {
		return 0, "", badField("node", "want the ID of a node")
	}
	return *id, strconv.Itoa(int(*id)), nil
}

func nodePage(r *request) (*page, error) {
	id, name, err := nodeParameter(r)
	if err != nil {
		return nil, err
	}
	var cluster api.ClusterView
	if err := r.get(v1("cluster"), &cluster); err != nil {
		return nil, err
	}
	if cluster.Broker(id) == nil {
		return nil, statusError(http.StatusNotFound, "there is no node %d", id)
	}
	var view struct {
		nodeRow
		Problems []healthProblem
		Charts   []chart
		Events   []timelineRow
		MayStop  part[api.MayStopView]
		Errs     []error
	}
	var loading contain.Group
	loading.Go(func() { view.MayStop = load[api.MayStopView](r, v1("may-stop", id)) })
	h, rates := loadNodes(r, name)
	events := load[api.TimelineView](r, href(v1("timeline"), "node", id, "limit", overviewRows))
	loading.Wait()
	rows := nodeRows(&cluster, &h.Value, &rates.Value)
	view.nodeRow = rows[slices.IndexFunc(rows, func(row nodeRow) bool { return row.ID == id })]
	view.Problems, view.Charts = healthProblems(problemsOf(&h.Value, id)), rateCharts(&rates.Value)
	view.Events = timelineRows(events.Value.Entries)
	view.Errs = slices.DeleteFunc([]error{h.Err, rates.Err, events.Err}, func(err error) bool { return err == nil })
	p := &page{Title: "Node " + name, Crumbs: []anchor{{Label: "Nodes", URL: "nodes"}}, Template: "node", Data: &view}
	p.Tabs = nodeTabs(r, name)
	if len(cluster.Brokers) > 1 {
		drain := anchor{Label: "Drain", URL: href("node-drain", "node", id)}
		if view.Draining {
			drain = anchor{Label: "Undrain", URL: href("node-undrain", "node", id)}
		}
		p.Buttons = []anchor{drain, {Label: "Remove", URL: href("node-remove", "node", id), Tone: "danger"}}
	}
	return p, nil
}

// nodeForm returns the form of an action on the node in the URL, and the node's ID.
func nodeForm(r *request, verb, intro string) (*form, string, error) {
	_, name, err := nodeParameter(r)
	back := href("node", "node", name)
	return &form{
		Title: verb + " node " + name, Verb: verb, Intro: intro, Back: back,
		Crumbs: []anchor{{Label: "Nodes", URL: "nodes"}, {Label: "Node " + name, URL: back}},
	}, name, err
}

func drainNode(r *request) (*form, error) {
	f, node, err := nodeForm(r, "Drain", "A draining node keeps working. Once it is empty, it can be stopped and removed.")
	f.Change = func() (change, error) {
		return change{
			Method: "PUT", Path: v1("nodes", node, "drain"), Command: command("cluster", "drain", node),
			Will: "All replicas of node " + node + " will move to other nodes.", Did: "Node " + node + " is draining.",
			Result: new(moveResult), Details: "move-result", Next: anchor{Label: "Follow the moves", URL: "moves"},
		}, nil
	}
	return f, err
}

func undrainNode(r *request) (*form, error) {
	f, node, err := nodeForm(r, "Undrain", "")
	f.Change = func() (change, error) {
		return change{
			Method: "DELETE", Path: v1("nodes", node, "drain"), Command: command("cluster", "undrain", node),
			Will: "Node " + node + " will no longer drain.", Did: "Node " + node + " no longer drains.",
			Result: new(moveResult), Details: "move-result",
		}, nil
	}
	return f, err
}

func removeNode(r *request) (*form, error) {
	f, node, err := nodeForm(r, "Remove", "Drain the node and stop it first. A removed node joins again if it is started.")
	f.Danger = true
	f.Fields = []field{{
		Name: "lost", Kind: "checkbox", Label: "The node has failed permanently",
		Help: "Remove it although it has replicas; other nodes replace them. A node with the only copy of a partition is never removed.",
	}}
	f.Change = func() (change, error) {
		c := change{
			Method: "DELETE", Path: v1("nodes", node), Command: command("cluster", "remove", node),
			Will: "Node " + node + " will leave the cluster.", Did: "Node " + node + " was removed.",
			Next: anchor{Label: "Show the nodes", URL: "nodes"},
		}
		if r.param("lost") == "true" {
			c.Path, c.Command = href(c.Path, "lost", true), command("cluster", "remove", node, "--lost")
			c.Will += " Its replicas will be rebuilt from the other nodes."
		}
		return c, nil
	}
	return f, err
}

// movesListed is the number of rows in the lists of moves that have no pages.
const movesListed = 20

// head holds the first rows of a list, and the number of rows left out.
type head[T any] struct {
	Rows []T
	More int
}

func headOf[T any](rows []T) head[T] {
	n := min(len(rows), movesListed)
	return head[T]{rows[:n], len(rows) - n}
}

type movesView struct {
	part[api.BalanceView]
	Moving []api.MovingView // the moves on this page
	Pager  pager
	// Left and LeftBytes are the moves that are in progress or will start, and what they have yet
	// to copy. A sum of the copied bytes would fall whenever a move ends.
	Left         int
	LeftBytes    int64
	Rate         int64
	PlannedBytes int64
	Planned      head[api.MoveView]
	Unmet        head[api.UnmetView]
	Placed       head[api.PlacedTopicView]
}

func movesPage(r *request) (*page, error) {
	v := &movesView{part: load[api.BalanceView](r, v1("rebalance"))}
	p := &page{
		Title: "Moves", Template: "moves", Data: v, Command: command("cluster", "rebalance"),
		Subtitle: "The cluster moves replicas by itself after a node has joined, drains or is lost.",
	}
	switch {
	case refused(v.Err):
		return operatorsOnly(p), nil
	case api.Status(v.Err) == http.StatusNotFound:
		return &page{Title: p.Title, Template: "empty", Data: newEmpty("A single node has nothing to move",
			"Replicas move between the nodes of a cluster. To try one on this machine, run:", command("dev"))}, nil
	}
	plan := &v.Value
	v.Moving, v.Pager = paginate(r, plan.Moving)
	v.Planned, v.Unmet = headOf(plan.Planned), headOf(plan.Unmet)
	v.Placed = headOf(plan.Placed.Topics)
	for _, m := range plan.Moving {
		v.Left++
		v.LeftBytes += m.Bytes - m.Copied
		v.Rate += m.Rate
	}
	for _, m := range plan.Planned {
		v.PlannedBytes += m.Bytes
		if m.Postponed != api.PostponedDisabled {
			v.Left++
			v.LeftBytes += m.Bytes
		}
	}
	toggle := anchor{Label: "Stop rebalancing", URL: "moves-stop"}
	if plan.Disabled {
		toggle = anchor{Label: "Start rebalancing", URL: "moves-start"}
	}
	p.Buttons = []anchor{{Label: "Move a partition", URL: "move-start", Tone: "primary"}, toggle}
	return p, nil
}

// moveResult is the data of the template "move-result".
type moveResult struct{ api.ResultView }

func (v *moveResult) Planned() head[api.MoveView] { return headOf(v.Moves) }
func (v *moveResult) Ended() head[string]         { return headOf(v.Cancelled) }

func moveForm(title, verb, intro string) *form {
	return &form{Title: title, Verb: verb, Intro: intro, Crumbs: []anchor{{Label: "Moves", URL: "moves"}}}
}

// partitionParameter returns the partition that the parameters name, as TOPIC/PARTITION and as the
// path of its move.
func partitionParameter(r *request) (name, path string, err error) {
	topic := r.param("topic")
	if topic == "" {
		return "", "", badField("topic", "required")
	}
	index, err := number[int32](r, "partition")
	if err != nil || index == nil {
		return "", "", badField("partition", "want the number of a partition")
	}
	return topic + "/" + strconv.Itoa(int(*index)), v1("moves", topic, *index), nil
}

func startMove(r *request) (*form, error) {
	f := moveForm("Move a partition", "Move", "The partition stays available. The cluster leaves it where you place it, until you release it.")
	f.Fields = []field{
		{Name: "topic", Label: "Topic", Required: true},
		{Name: "partition", Label: "Partition", Kind: "number", Required: true},
		{Name: "to", Label: "Nodes", Placeholder: "1, 2, 4", Required: true, Help: "The IDs of all its new replicas, the preferred leader first."},
	}
	f.Change = func() (change, error) {
		name, path, err := partitionParameter(r)
		if err != nil {
			return change{}, err
		}
		var to []kafka.BrokerID
		for _, word := range words(r.param("to")) {
			id, err := strconv.ParseInt(word, 10, 32)
			if err != nil {
				return change{}, badField("to", "%q is not the ID of a node", word)
			}
			to = append(to, kafka.BrokerID(id))
		}
		return change{
			Method: "PUT", Path: path, Body: api.MoveTarget{To: to}, Result: new(moveResult), Details: "move-result",
			Command: commandOn("cluster move", name, "--to", strings.ReplaceAll(join(to), " ", "")),
			Will:    "The replicas of " + name + " will be on " + join(to) + ".", Did: "The move of " + name + " has started.",
			Next: anchor{Label: "Follow the move", URL: "moves"},
		}, nil
	}
	return f, nil
}

func cancelMove(r *request) (*form, error) {
	name, path, err := partitionParameter(r)
	f := moveForm("Cancel the move of "+name, "Cancel the move", "")
	f.Change = func() (change, error) {
		return change{
			Command: commandOn("cluster move", name, "--cancel"),
			Run: func(dryRun bool) error {
				var planned api.ResultView
				if err := r.send("DELETE", href(path, "dry_run", true), nil, &planned); err != nil {
					return err
				}
				if len(planned.Notes) > 0 { // the move would begin again, and lose what it has copied
					return statusError(http.StatusConflict, "the move was not cancelled: %s", planned.Notes[0])
				}
				if dryRun {
					return nil
				}
				return r.send("DELETE", path, nil, nil)
			},
			Will: name + " will return to its former replicas, and what was copied will be deleted.", Did: "The move was cancelled.",
		}, nil
	}
	return f, err
}

func stopRebalance(*request) (*form, error) {
	f := moveForm("Stop rebalancing", "Stop rebalancing", "")
	f.Change = func() (change, error) {
		return change{
			Method: "PATCH", Path: v1("rebalance"), Body: api.RebalanceChange{Enabled: new(false)},
			Result: new(moveResult), Details: "move-result", Command: command("cluster", "rebalance", "--stop"),
			Will: "The moves in progress will be cancelled, and the cluster will start no others. Drains and removals continue.",
			Did:  "The cluster starts no moves by itself.",
		}, nil
	}
	return f, nil
}

func startRebalance(r *request) (*form, error) {
	f := moveForm("Start rebalancing", "Start rebalancing", "")
	f.Change = func() (change, error) {
		result := new(moveResult)
		return change{
			Result: result, Details: "move-result", Command: command("cluster", "rebalance", "--start"),
			Will: "The cluster will move replicas by itself.", Did: "The cluster moves replicas by itself.",
			Run: func(dryRun bool) error {
				err := r.send("PATCH", href(v1("rebalance"), "dry_run", dryRun), api.RebalanceChange{Enabled: new(true)}, result)
				if err != nil || !dryRun {
					return err
				}
				// A node that does not respond prevents a plan, but not the change.
				for _, m := range load[api.BalanceView](r, v1("rebalance")).Value.Planned {
					if m.Postponed == api.PostponedDisabled {
						m.Postponed = ""
					}
					result.Moves = append(result.Moves, m)
				}
				return nil
			},
		}, nil
	}
	return f, nil
}

func releasePlaced(r *request) (*form, error) {
	topic := r.param("topic")
	what, release, equal := "all placed partitions", api.Release{All: true}, command("cluster", "release", "--all")
	if topic != "" {
		what, release, equal = "the partitions of "+topic, api.Release{Partitions: []string{topic}}, commandOn("cluster release", topic)
	}
	f := moveForm("Release "+what, "Release", "")
	f.Change = func() (change, error) {
		result := new(api.ResultView)
		return change{
			Result: result, Shown: func() any { return result.Released }, Details: "move-released",
			Outcome: func(dryRun bool) *outcome {
				if v := result.Released; v == nil || len(v.Topics)+len(v.Emptied) > 0 {
					return nil
				}
				return unchanged(dryRun, "No operator has placed these partitions.")
			},
			Method: "PATCH", Path: v1("rebalance"), Body: api.RebalanceChange{Release: &release}, Command: equal,
			Will: "The cluster will be free to move " + what + ".", Did: "The cluster may move " + what + " again.",
		}, nil
	}
	return f, nil
}
