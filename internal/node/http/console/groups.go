package console

import (
	"cmp"
	"fmt"
	"maps"
	"net/http"
	"slices"
	"strings"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/node/http/api"
)

func groupRoutes() []route {
	return []route{
		{path: "groups", section: "groups", page: groupsPage, needs: needs{"GET /v1/consumer-groups"}},
		{path: "topic-groups", section: "topics", page: topicGroupsPage, needs: needs{"GET /v1/consumer-groups"}},
		{path: "group", section: "groups", page: groupPage, needs: needs{"GET /v1/consumer-groups/{group}"}},
		{path: "group-members", section: "groups", page: groupMembersPage, needs: needs{"GET /v1/consumer-groups/{group}"}},
		{path: "group-reset", section: "groups", action: resetGroup, needs: needs{"PATCH /v1/offsets/{group}"}},
		{path: "group-pause", section: "groups", action: pauseGroup, needs: needs{"PUT /v1/group-pauses/{group}"}},
		{path: "group-resume", section: "groups", action: resumeGroup, needs: needs{"DELETE /v1/group-pauses/{group}"}},
		{path: "group-delete", section: "groups", action: deleteGroup, needs: needs{"DELETE /v1/consumer-groups/{group}"}},
		{path: "transactions", section: "transactions", page: transactionsPage, needs: needs{"GET /v1/transactions"}},
	}
}

// listFilter is the data of the template "list-filter": the parameters q, state and sort.
type listFilter struct {
	Label, Name, Topic string
	State, Sort        field
}

func newListFilter(r *request, label string, states, orders []option) listFilter {
	return listFilter{
		Label: label, Name: r.param("q"), Topic: r.param("topic"),
		State: field{Name: "state", Label: "State", Value: r.param("state"), Options: append([]option{{"", "All states"}}, states...)},
		Sort:  field{Name: "sort", Label: "Order", Value: cmp.Or(r.param("sort"), orders[0].Value), Options: orders},
	}
}

// Set reports whether the filter may hide rows.
func (f listFilter) Set() bool { return f.Name != "" || f.State.Value != "" }

// path returns the /v1 path from which the page gets its rows.
func (f listFilter) path(r *request, list string) string {
	return href(v1(list), "name", f.Name, "state", f.State.Value, "sort", f.Sort.Value, "topic", f.Topic,
		"after", r.param("after"), "limit", pageRows)
}

// groupList is the data of the template "groups".
type groupList struct {
	Filter  listFilter
	Err     error // set only on a topic's Groups tab
	Missing []string
	Rows    []groupListRow
	Largest int64 // the largest lag on this page
	Pager   pager
}

type groupListRow struct {
	api.GroupSummary
	Badge badge
}

// SomeTopics returns the topics that a row has room for, and MoreTopics the number of the others.
func (g groupListRow) SomeTopics() []string { return g.Topics[:min(3, len(g.Topics))] }
func (g groupListRow) MoreTopics() int      { return len(g.Topics) - len(g.SomeTopics()) }

func loadGroups(r *request) *groupList {
	states := []option{
		{"stable", "Stable"}, {"empty", "Empty"}, {"preparingrebalance", "PreparingRebalance"},
		{"completingrebalance", "CompletingRebalance"}, {"assigning", "Assigning"}, {"reconciling", "Reconciling"},
		{"notready", "NotReady"},
	}
	list := &groupList{Filter: newListFilter(r, "Name of a group", states, []option{{"lag", "Largest lag first"}, {"name", "By name"}})}
	var found api.GroupPage
	list.Err = r.get(list.Filter.path(r, "consumer-groups"), &found)
	for _, g := range found.Groups {
		list.Rows, list.Largest = append(list.Rows, groupListRow{g, groupBadge(g.GroupRow)}), max(list.Largest, g.Lag)
	}
	list.Missing, list.Pager = found.Missing, r.pagerAfter(found.Next, counted(found.Total, "group"))
	return list
}

// groupBadge returns the state of a group. To its coordinator, a paused group is stable.
func groupBadge(g api.GroupRow) badge {
	switch {
	case g.Pause != nil && g.Pause.Runs != "":
		return badge{"bad", "Paused, but runs"}
	case g.Pause != nil:
		return badge{"warn", "Paused"}
	case g.State == "Stable":
		return badge{"ok", g.State}
	case g.State == "Empty":
		return badge{"", g.State}
	}
	return badge{"warn", g.State}
}

func groupsPage(r *request) (*page, error) {
	list := loadGroups(r)
	return &page{Title: "Groups", Template: "groups", Data: list, Command: command("group", "lag")}, list.Err
}

func topicGroupsPage(r *request) (*page, error) {
	topic, err := topicParam(r)
	if err != nil {
		return nil, err
	}
	list := loadGroups(r)
	if len(list.Rows) == 0 { // the list may be empty because the topic does not exist
		if err := r.get(v1("topics", topic), nil); err != nil && !refused(err) {
			return nil, err
		}
	}
	p := topicFrame(r, topic, "groups", list)
	p.Command = command("group", "lag", "--partitions")
	return p, nil
}

// groupFrame gets the group that the URL names, and returns a page about it without Data.
func groupFrame(r *request, template string) (*page, *api.GroupView, error) {
	name, g := r.param("group"), new(api.GroupView)
	if err := r.get(v1("consumer-groups", name), g); err != nil {
		return nil, nil, err
	}
	tab := func(label, path string) anchor {
		return anchor{Label: label, URL: href(path, "group", name), Current: r.path == path}
	}
	p := &page{
		Title: cmp.Or(g.Group, `""`), Template: template, Crumbs: []anchor{{Label: "Groups", URL: "groups"}},
		Tabs: []anchor{tab("Lag", "group"), tab("Members", "group-members"), tab("Explain", "explain-group"), tab("Configuration", "group-config")},
		Buttons: []anchor{
			{Label: "Reset offsets", URL: href("group-reset", "group", name)},
			{Label: "Delete", URL: href("group-delete", "group", name), Tone: "danger"},
		},
	}
	p.Buttons = append(pauseButton(g), p.Buttons...)
	if g.Queue != nil {
		p.Tabs = slices.Insert(p.Tabs, 2, tab("Dead letters", "dead-letters"))
	}
	return p, g, nil
}

// groupDetail is the data of the tabs of a group.
type groupDetail struct {
	*api.GroupView
	Badge badge
	Pager pager

	// Only on the tab Lag:
	History    part[api.LagHistory]
	Charts     []chart
	Partitions []groupPartition
	Largest    int64  // the largest lag of any partition
	ByLag      bool   // Partitions is sorted by lag
	OtherOrder string // the URL of this page with the other sort order

	Assignments []memberAssignment  // only on the tab Members
	Rebalances  []api.RebalanceView // only on the tab Explain; the newest first
}

// groupPartition is a partition that is committed or assigned.
type groupPartition struct {
	api.GroupOffset
	Member      *api.GroupMember // nil if the partition is not assigned
	Uncommitted int64            // offsets in the partition if it has no committed offset; see api.GroupRow
}

// Next returns the committed offset, or the start of the log if there is none.
func (p groupPartition) Next() kafka.Offset {
	if p.Offset < 0 {
		return p.Start
	}
	return p.Offset
}

func groupPage(r *request) (*page, error) {
	p, g, err := groupFrame(r, "group")
	if err != nil {
		return nil, err
	}
	view := &groupDetail{GroupView: g, Badge: groupBadge(g.GroupRow), ByLag: r.param("sort") == "lag"}
	view.History = load[api.LagHistory](r, v1("lag", g.ExactName()))
	if view.History.Err == nil {
		view.Charts = lagCharts(&view.History.Value, time.Now())
	}
	all := partitionsOfGroup(g)
	for _, one := range all {
		view.Largest = max(view.Largest, one.Lag)
	}
	if view.OtherOrder = r.with("sort", "lag", "page", ""); view.ByLag {
		view.OtherOrder = r.with("sort", "", "page", "")
		slices.SortStableFunc(all, func(a, b groupPartition) int { return cmp.Compare(b.Lag+b.Uncommitted, a.Lag+a.Uncommitted) })
	}
	view.Partitions, view.Pager = paginate(r, all)
	p.Data, p.Command = view, commandOn("group lag", g.ExactName(), "--partitions")
	return p, nil
}

func partitionsOfGroup(g *api.GroupView) []groupPartition {
	type place struct {
		topic     string
		partition int32
	}
	rows := map[place]groupPartition{}
	for _, o := range g.Offsets {
		rows[place{o.Topic, o.Partition}] = groupPartition{GroupOffset: o}
	}
	for _, r := range g.WithoutCommit {
		rows[place{r.Topic, r.Partition}] = groupPartition{Uncommitted: int64(r.End - r.Start), GroupOffset: api.GroupOffset{
			Topic: r.Topic, Partition: r.Partition, Offset: -1, Start: r.Start, End: r.End, Lag: -1,
		}}
	}
	for i := range g.MemberRows {
		for topic, partitions := range g.MemberRows[i].Partitions {
			for _, n := range partitions {
				row, known := rows[place{topic, n}]
				if !known {
					row.GroupOffset = api.GroupOffset{Topic: topic, Partition: n, Offset: -1, Start: -1, End: -1, Lag: -1}
				}
				row.Member = &g.MemberRows[i]
				rows[place{topic, n}] = row
			}
		}
	}
	return slices.SortedFunc(maps.Values(rows), func(a, b groupPartition) int {
		return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
	})
}

// memberAssignment is a member with some of its topics.
type memberAssignment struct {
	api.GroupMember
	Topics      []topicRanges
	MoreTopics  int
	Count       int   // number of assigned partitions
	Lag         int64 // total lag of the member's partitions
	Uncommitted int64 // offsets in the member's partitions that have no committed offset

	// Set only for a share group:
	Holds    int64 // number of records that the member has locked
	Held     []heldRange
	MoreHeld int
}

type topicRanges struct{ Topic, Ranges string }

// memberTopicsMax is the number of topics that a member's row names.
const memberTopicsMax = 8

func groupMembersPage(r *request) (*page, error) {
	p, g, err := groupFrame(r, "group-members")
	if err != nil {
		return nil, err
	}
	lags, uncommitted := map[string]int64{}, map[string]int64{}
	for _, one := range partitionsOfGroup(g) {
		if one.Member != nil {
			lags[one.Member.ID] += max(one.Lag, 0)
			uncommitted[one.Member.ID] += one.Uncommitted
		}
	}
	members, pages := paginate(r, g.MemberRows)
	view := &groupDetail{GroupView: g, Badge: groupBadge(g.GroupRow), Pager: pages}
	for _, m := range members {
		row := memberAssignment{GroupMember: m, Lag: lags[m.ID], MoreTopics: max(0, len(m.Partitions)-memberTopicsMax)}
		row.Uncommitted = uncommitted[m.ID]
		row.addHeld(g)
		for i, topic := range slices.Sorted(maps.Keys(m.Partitions)) {
			if row.Count += len(m.Partitions[topic]); i < memberTopicsMax {
				row.Topics = append(row.Topics, topicRanges{topic, partitionRanges(m.Partitions[topic])})
			}
		}
		view.Assignments = append(view.Assignments, row)
	}
	p.Data, p.Command = view, commandOn("group describe", g.ExactName())
	return p, nil
}

// partitionRanges returns sorted partitions as "0–3, 7".
func partitionRanges(partitions []int32) string {
	const rangesMax = 24
	var ranges []string
	for i := 0; i < len(partitions); i++ {
		if len(ranges) == rangesMax {
			return fmt.Sprintf("%s and %d more", strings.Join(ranges, ", "), len(partitions)-i)
		}
		first := partitions[i]
		for i+1 < len(partitions) && partitions[i+1] == partitions[i]+1 {
			i++
		}
		if ranges = append(ranges, fmt.Sprint(first)); partitions[i] > first {
			ranges[len(ranges)-1] += fmt.Sprint("–", partitions[i])
		}
	}
	return strings.Join(ranges, ", ")
}

// transactionList is the data of the template "transactions".
type transactionList struct {
	Filter  listFilter
	Missing []string
	Rows    []transactionListRow
	Pager   pager
}

type transactionListRow struct {
	api.TransactionRow
	Badge badge
}

func transactionsPage(r *request) (*page, error) {
	var states []option
	for _, name := range []string{"Ongoing", "PrepareCommit", "PrepareAbort", "CompleteCommit", "CompleteAbort", "Empty"} {
		states = append(states, option{strings.ToLower(name), name})
	}
	list := &transactionList{
		Filter: newListFilter(r, "Transactional ID", states, []option{{"age", "Longest open first"}, {"name", "By ID"}}),
	}
	list.Filter.Topic = ""
	var found api.TransactionPage
	if err := r.get(list.Filter.path(r, "transactions"), &found); err != nil {
		return nil, err
	}
	for _, t := range found.Transactions {
		list.Rows = append(list.Rows, transactionListRow{t, transactionBadge(t.State)})
	}
	list.Missing, list.Pager = found.Missing, r.pagerAfter(found.Next, counted(found.Total, "transactional ID"))
	return &page{Title: "Transactions", Template: "transactions", Data: list, Command: command("txn", "list")}, nil
}

func transactionBadge(state string) badge {
	tones := map[string]string{"Ongoing": "info", "PrepareCommit": "warn", "PrepareAbort": "warn", "CompleteCommit": "ok"}
	return badge{tones[state], state}
}

func groupCrumbs(name string) []anchor {
	return []anchor{{Label: "Groups", URL: "groups"}, {Label: name, URL: href("group", "group", name)}}
}

func deleteGroup(r *request) (*form, error) {
	name := r.param("group")
	return &form{
		Title: "Delete the group", Verb: "Delete the group", Danger: true,
		Crumbs: groupCrumbs(name), Back: href("group", "group", name),
		Change: func() (change, error) {
			result := new(api.ResultView)
			return change{
				Method: http.MethodDelete, Path: v1("consumer-groups", name), Result: result, Details: "group-delete",
				Shown:   func() any { return []any{result.Group.Offsets, result.Group.Topics} },
				Command: commandOn("group delete", name), Next: anchor{Label: "Show all groups", URL: "groups"},
				Will: "The group and its committed offsets will be deleted. " +
					"Consumers that join it later begin where their auto.offset.reset says, " +
					"or in a share group its share.auto.offset.reset.",
				Did: "The group was deleted.",
			}, nil
		},
	}, nil
}
