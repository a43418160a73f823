package console

import (
	"net/http"
	"strconv"
	"strings"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

// movesListed is the number of rows in the lists of moves that have no pages.
const movesListed = 20

// head is the start of a list.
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
	Moving        []api.MovingView // of this page
	Pager         pager
	Bytes, Copied int64 // of all moves in progress
	Rate          int64
	PlannedBytes  int64
	Planned       head[api.MoveView]
	Unmet         head[api.UnmetView]
	Placed        head[api.PlacedTopicView]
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
	if plan.Placed != nil {
		v.Placed = headOf(plan.Placed.Topics)
	}
	for _, m := range plan.Moving {
		v.Bytes, v.Copied, v.Rate = v.Bytes+m.Bytes, v.Copied+m.Copied, v.Rate+m.Rate
	}
	for _, m := range plan.Planned {
		v.PlannedBytes += m.Bytes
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
	topic := strings.TrimSpace(r.param("topic"))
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
		for word := range strings.FieldsSeq(strings.ReplaceAll(r.param("to"), ",", " ")) {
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
			Method: "DELETE", Path: path, Command: commandOn("cluster move", name, "--cancel"),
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
				err := r.send("PATCH", link(v1("rebalance"), "dry_run", dryRun), api.RebalanceChange{Enabled: new(true)}, result)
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
		return change{
			Method: "PATCH", Path: v1("rebalance"), Body: api.RebalanceChange{Release: &release}, Command: equal,
			Will: "The cluster will be free to move " + what + ".", Did: "The cluster may move " + what + " again.",
		}, nil
	}
	return f, nil
}
