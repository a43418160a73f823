package console

import (
	"fmt"
	"slices"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/health"
)

func explainRoutes() []route {
	return []route{
		{path: "explain", section: "topics", page: explainPartitionPage, needs: needs{"GET /v1/explain/{topic}/0"}},
		{path: "explain-group", section: "groups", page: explainGroupPage, needs: needs{"GET /v1/consumer-groups/{group}"}},
		{path: "transaction", section: "transactions", page: explainTransactionPage, needs: needs{"GET /v1/transactions/{id}"}},
	}
}

// partitionExplanation is the data of the template "explain".
type partitionExplanation struct {
	api.Explanation
	Problems []healthProblem
	Rows     []explainedReplica
	Changes  []api.ChangeView // the newest first
}

type explainedReplica struct {
	Node     kafka.BrokerID
	Badge    badge
	Why      string            // why the replica is not in sync
	Follower *api.FollowerView // nil unless the leader has responded
}

func explainPartitionPage(r *request) (*page, error) {
	topic := r.param("topic")
	partition, err := number[int32](r, "partition")
	if err != nil {
		return nil, err
	} else if topic == "" || partition == nil {
		return nil, badField("partition", "want a topic and one of its partitions")
	}
	var view partitionExplanation
	if err := r.get(href(v1("explain", topic, *partition), "leader", true), &view.Explanation); err != nil {
		return nil, err
	}
	name := fmt.Sprintf("%s/%d", topic, *partition)
	about := health.Subject{Names: []string{name}, Nodes: view.Replicas}
	listed := load[api.HealthView](r, about.Path())
	problems := about.Filter(listed.Value.Problems)
	view.Explanation, view.Problems = health.WithoutRepeats(view.Explanation, problems), healthProblems(problems)
	if listed.Err != nil {
		view.Notes = append(view.Notes, "the cluster's problems are unknown: "+listed.Err.Error())
	}
	for _, node := range view.Replicas {
		view.Rows = append(view.Rows, explainReplica(&view.Explanation, node))
	}
	view.Changes = slices.Clone(view.History)
	slices.Reverse(view.Changes)
	return &page{
		Title: name, Template: "explain", Data: &view, Command: commandOn("explain", name),
		Crumbs:  []anchor{{Label: "Topics", URL: "topics"}, {Label: topic, URL: href("topic", "topic", topic)}},
		Buttons: []anchor{{Label: "Records", URL: href("records", "topic", topic, "partition", *partition)}},
	}, nil
}

func explainReplica(e *api.Explanation, node kafka.BrokerID) explainedReplica {
	row := explainedReplica{Node: node, Badge: badge{"ok", "in sync"}}
	if node == e.Leader {
		row.Badge.Text = "leader"
	}
	for _, a := range e.OutOfSync {
		if a.Broker == node {
			row.Badge, row.Why = badge{"warn", "out of sync"}, a.Why
			if a.Eligible {
				row.Why += "; it can still be elected (ELR)"
			}
		}
	}
	if e.Live != nil {
		if i := slices.IndexFunc(e.Live.Followers, func(f api.FollowerView) bool { return f.Broker == node }); i >= 0 {
			row.Follower = &e.Live.Followers[i]
		}
	}
	return row
}

func explainGroupPage(r *request) (*page, error) {
	p, g, err := groupFrame(r, "explain-group")
	if err != nil {
		return nil, err
	}
	view := &groupDetail{GroupView: g, Badge: groupBadge(g.GroupRow), Rebalances: slices.Clone(g.History)}
	slices.Reverse(view.Rebalances)
	p.Data, p.Command = view, commandOn("explain", g.ExactName(), "--group")
	return p, nil
}

// transactionExplanation is the data of the template "transaction".
type transactionExplanation struct {
	api.TransactionView
	Badge badge
	Rows  []api.TransactionPartition
	Pager pager
}

func explainTransactionPage(r *request) (*page, error) {
	id := r.param("id")
	var view transactionExplanation
	if err := r.get(v1("transactions", id), &view.TransactionView); err != nil {
		return nil, err
	}
	view.Badge = transactionBadge(view.State)
	view.Rows, view.Pager = paginate(r, view.Partitions)
	return &page{
		Title: view.ID, Template: "transaction", Data: &view, Command: commandOn("explain", id, "--transaction"),
		Crumbs: []anchor{{Label: "Transactions", URL: "transactions"}},
	}, nil
}
