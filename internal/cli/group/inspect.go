package group

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"maps"
	"slices"
	"time"

	"github.com/twmb/franz-go/pkg/kadm"
	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kgo"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/kafka"
	"chronik/internal/base/lists"
	"chronik/internal/cli/fetch"
	"chronik/internal/cli/output"
	"chronik/internal/node/admin"
	"chronik/internal/node/deadletter/retry"
	"chronik/internal/node/http/api"
	"chronik/internal/node/observe/lag"
)

// groupDescription is a group, of any type, in the output of `group describe --json`.
type groupDescription struct {
	Group       string         `json:"group"`
	Type        string         `json:"type"`
	State       string         `json:"state"`
	Protocol    string         `json:"protocol"`        // the assignor
	Epoch       *int32         `json:"epoch,omitempty"` // nil for a classic group
	Coordinator int32          `json:"coordinator"`
	Members     []memberRow    `json:"members"`
	Partitions  []committedRow `json:"partitions"`
	TotalLag    int64          `json:"total_lag"` // sum over the partitions that have a committed offset
	// Uncommitted is the number of offsets in the partitions without a committed offset; see
	// [api.GroupRow].
	Uncommitted int64 `json:"uncommitted_records,omitempty"`
	// LagSeconds is the age of the oldest record that the group has not committed: 0 if there is
	// none, absent if it is unknown or was not requested.
	LagSeconds *float64         `json:"lag_seconds,omitempty"`
	Queue      *api.QueueCounts `json:"queue,omitempty"` // set for a share group, unless the counts are unknown
	// Quiet has the partitions with neither an offset nor a member; see addQuiet. They are not in
	// Partitions, where scripts add up the lags, or wait until all are 0.
	Quiet []committedRow `json:"quiet_partitions,omitempty"`
	Pause *api.Pause     `json:"pause,omitempty"` // absent unless the group is paused

	owners map[fetch.TopicPartition]string // member IDs by assigned partition
}

type memberRow struct {
	ID         string `json:"id"`
	Instance   string `json:"instance,omitempty"`
	Client     string `json:"client"`
	Host       string `json:"host"`
	Epoch      *int32 `json:"epoch,omitempty"`
	Partitions int    `json:"partitions"`

	topics []string // those that a consumer subscribes to by name
}

// committedRow is a partition as the HTTP API describes it, but Offset is -1 without a committed
// offset, and Lag too.
type committedRow struct {
	api.GroupOffset
	// Member has the partition, or holds the oldest record of a share group.
	Member string `json:"member,omitempty"`
	// NoTime hides the time of the commit, which Kafka's API does not report.
	NoTime struct{} `json:"committed_at,omitzero"`

	first   *time.Time // first timestamp after the committed offset; nil if it is unknown
	untimed bool       // no timestamp was found among those records
	asked   bool       // Lag and first come from a node's HTTP API
}

// rowOf returns the row of a partition whose log is still unknown.
func rowOf(topic string, partition int32, committed int64) committedRow {
	return committedRow{GroupOffset: api.GroupOffset{
		Topic: topic, Partition: partition, Offset: kafka.Offset(committed),
		Start: kafka.NoOffset, End: kafka.NoOffset, Lag: -1,
	}}
}

// take replaces the row by a node's, without what only a node can tell of a consumer group.
func (r *committedRow) take(o api.GroupOffset) {
	r.GroupOffset, r.MayHoldEarlier = o, false
}

func compareRows(a, b committedRow) int {
	return cmp.Or(cmp.Compare(a.Topic, b.Topic), cmp.Compare(a.Partition, b.Partition))
}

// next returns the next offset that the group reads.
func (r *committedRow) next() int64 { return int64(max(r.Offset, r.Start)) }

// committed reports whether the group has a committed offset. If not, its lag is unknown.
func (g *groupDescription) committed() bool {
	return slices.ContainsFunc(g.Partitions, func(p committedRow) bool { return p.hasPosition() })
}

// unknownLag reports whether the partition has a committed offset but its end could not be found
// out.
func (r *committedRow) unknownLag() bool { return r.hasPosition() && r.Lag < 0 }

func (r *committedRow) hasPosition() bool { return api.HasPosition(r.Offset) }

// lag formats the total lag for a table.
func (g *groupDescription) lag() string {
	switch {
	case !g.committed() && g.Uncommitted == 0:
		return "-"
	case slices.ContainsFunc(g.Partitions, func(p committedRow) bool { return p.unknownLag() }):
		return "?"
	}
	return output.Lag(g.TotalLag, g.Uncommitted)
}

// inspectGroups is like describeGroups, with offsets and lag in records.
func inspectGroups(ctx context.Context, client *kgo.Client, queues queueSource, names []string) ([]groupDescription, error) {
	awaitPauses := askPauses(ctx, queues.cmd, client)
	all, missing := describeGroups(ctx, client, names)
	if all == nil {
		return nil, missing
	}
	pauses := awaitPauses()
	for i := range all {
		all[i].Pause = pauses[all[i].Group]
	}
	err := addOffsets(ctx, client, all)
	err = errors.Join(err, queues.add(ctx, all))
	askBacklogs(ctx, client, queues, all)
	readBacklogs(ctx, client, all)
	return all, errors.Join(missing, err)
}

// describeGroups describes groups of all types, in the order of their names. It also returns an
// error if something is missing. The result is nil if that error is all there is to report.
func describeGroups(ctx context.Context, client *kgo.Client, names []string) ([]groupDescription, error) {
	rows, missing := listGroups(ctx, client, nil, nil)
	byName := map[string]groupRow{}
	for _, r := range rows {
		byName[r.Group] = r
	}
	adm := kadm.NewClient(client)
	all := []groupDescription{}
	var classic, modern, shares, streams []string
	for _, name := range names {
		switch row, ok := byName[name]; {
		case !ok && missing != nil:
			return nil, missing
		case !ok:
			return nil, cmp.Or(groupDenial(ctx, client, name),
				fmt.Errorf("unknown group %s (GROUP_ID_NOT_FOUND); `chronik group list` shows all groups", name))
		case row.Type == "consumer":
			modern = append(modern, name)
		case row.Type == shareType:
			shares = append(shares, name)
		case row.Type == "streams":
			streams = append(streams, name)
		default:
			classic = append(classic, name)
		}
	}
	missing = errors.Join(describeClassic(ctx, adm, classic, &all), describeModern(ctx, adm, modern, &all),
		describeShares(ctx, adm, shares, &all), describeStreams(ctx, client, streams, byName, &all))
	if len(all) == 0 && missing != nil {
		return nil, missing
	}
	places := map[string]int{}
	for i, name := range slices.Backward(names) {
		places[name] = i
	}
	slices.SortFunc(all, func(a, b groupDescription) int { return places[a.Group] - places[b.Group] })
	return all, missing
}

func describeClassic(ctx context.Context, adm *kadm.Client, names []string, all *[]groupDescription) error {
	described, err := fetch.ByName(ctx, names, adm.DescribeGroups)
	failed := []error{err}
	for _, g := range described.Sorted() {
		if g.Err != nil {
			failed = append(failed, fmt.Errorf("describe group %s: %w", g.Group, g.Err))
			continue
		}
		d := groupDescription{Group: g.Group, Type: "classic", State: g.State, Protocol: g.Protocol, Coordinator: g.Coordinator.NodeID, Members: []memberRow{}}
		for _, m := range g.Members {
			row := memberRow{ID: m.MemberID, Instance: kafka.OrEmpty(m.InstanceID), Client: m.ClientID, Host: m.ClientHost}
			if joined, ok := m.Join.AsConsumer(); ok {
				row.topics = joined.Topics
			}
			if a, ok := m.Assigned.AsConsumer(); ok {
				for _, t := range a.Topics {
					d.assign(&row, t.Topic, t.Partitions, m.MemberID)
				}
			}
			d.Members = append(d.Members, row)
		}
		*all = append(*all, d)
	}
	return errors.Join(failed...)
}

func describeModern(ctx context.Context, adm *kadm.Client, names []string, all *[]groupDescription) error {
	described, err := fetch.ByName(ctx, names, adm.DescribeConsumerGroups)
	failed := []error{err}
	for _, g := range described.Sorted() {
		if g.Err != nil {
			failed = append(failed, fmt.Errorf("describe group %s: %w", g.Group, g.Err))
			continue
		}
		d := groupDescription{Group: g.Group, Type: "consumer", State: g.State, Protocol: g.AssignorName,
			Epoch: &g.Epoch, Coordinator: g.Coordinator.NodeID, Members: []memberRow{}}
		for _, m := range g.Members {
			row := memberRow{ID: m.MemberID, Instance: kafka.OrEmpty(m.InstanceID), Client: m.ClientID, Host: m.ClientHost, Epoch: &m.MemberEpoch}
			row.topics = m.SubscribedTopics
			for topic, partitions := range m.Assignment {
				d.assign(&row, topic, slices.Collect(maps.Keys(partitions)), m.MemberID)
			}
			d.Members = append(d.Members, row)
		}
		*all = append(*all, d)
	}
	return errors.Join(failed...)
}

// assign gives partitions to a member. owner is its ID, or "" if it shares them.
func (g *groupDescription) assign(m *memberRow, topic string, partitions []int32, owner string) {
	if g.owners == nil {
		g.owners = map[fetch.TopicPartition]string{}
	}
	m.Partitions += len(partitions)
	for _, p := range partitions {
		g.owners[fetch.TopicPartition{Topic: topic, Partition: p}] = owner
	}
}

// addOffsets adds the committed and the assigned partitions of each group, with their lag. Unknown
// values are left out, and the error names them.
func addOffsets(ctx context.Context, client *kgo.Client, all []groupDescription) error {
	topics := map[string]struct{}{}
	var failed []error
	fetched, shares := fetchOffsets(ctx, kadm.NewClient(client), all)
	for i := range all {
		g := &all[i]
		g.Partitions = []committedRow{}
		f := fetched[g.Group]
		if f.Err != nil {
			failed = append(failed, fmt.Errorf("offsets of group %s: %w", g.Group, f.Err))
			continue
		}
		assigned := g.owners
		f.Fetched.Each(func(o kadm.OffsetResponse) {
			at := fetch.TopicPartition{Topic: o.Topic, Partition: o.Partition}
			if o.Err == nil {
				row := rowOf(o.Topic, o.Partition, o.At)
				row.Member = assigned[at]
				g.Partitions = append(g.Partitions, row)
			} else {
				failed = append(failed, fmt.Errorf("offset of group %s in %s/%d: %w", g.Group, o.Topic, o.Partition, o.Err))
			}
			delete(assigned, at)
		})
		for at, member := range assigned { // sorted below
			row := rowOf(at.Topic, at.Partition, -1)
			row.Member = member
			g.Partitions = append(g.Partitions, row)
		}
		slices.SortFunc(g.Partitions, compareRows)
		for _, p := range g.Partitions {
			topics[p.Topic] = struct{}{}
		}
	}
	if len(topics) == 0 {
		return errors.Join(failed...)
	}
	patient, cancel := fetch.WithPatience(ctx)
	defer cancel()
	logs, err := admin.Over(client).Ranges(patient, slices.Sorted(maps.Keys(topics))...)
	var unknown fetch.UnknownOffsets
	for i := range all {
		all[i].addQuiet(logs)
		if err == nil {
			all[i].addLag(logs, &unknown)
		}
		if all[i].Type == shareType {
			all[i].takeShareLag(shares[all[i].Group])
		}
	}
	return errors.Join(append(failed, err, unknown.Err())...)
}

// addLag adds the lag of each partition.
func (g *groupDescription) addLag(logs admin.Topics, unknown *fetch.UnknownOffsets) {
	storesRetries := g.Type != shareType && retry.QueueOf(g.Group, len(g.Members)) != ""
	started := map[string]bool{}
	for _, p := range g.Partitions {
		started[p.Topic] = started[p.Topic] || p.hasPosition()
	}
	for i := range g.Partitions {
		p := &g.Partitions[i]
		switch l := logs.Log(p.Topic, p.Partition); {
		case errors.Is(l.Err, kerr.UnknownTopicOrPartition): // the topic was deleted
			p.Lag = 0
		case l.Err != nil:
			unknown.Add(p.Topic, p.Partition, l.Err)
		default:
			lag.Locate(&p.GroupOffset, kafka.Offset(l.Start), kafka.Offset(l.End), storesRetries)
			if g.Type == shareType { // it counts them as dead
				p.Deleted = 0
			}
			g.TotalLag += max(p.Lag, 0)
			if p.Offset < 0 && (g.Type != shareType && p.Member != "" || g.Type == shareType && started[p.Topic]) {
				g.Uncommitted += l.End - l.Start
			}
		}
	}
}

// groupDenial returns an error if the user may not describe a group, which the list of groups then
// omits.
func groupDenial(ctx context.Context, client *kgo.Client, group string) error {
	req := kmsg.NewPtrDescribeGroupsRequest()
	req.Groups = []string{group}
	resp, err := req.RequestWith(ctx, client)
	if err == nil && len(resp.Groups) > 0 {
		err = kerr.ErrorForCode(resp.Groups[0].ErrorCode)
	}
	if errors.Is(err, kerr.GroupAuthorizationFailed) {
		return fmt.Errorf("describe group %s: %w", group, kerr.GroupAuthorizationFailed)
	}
	return nil
}

// describeStreams asks the coordinators that have listed the groups: franz-go does not route this
// request.
func describeStreams(ctx context.Context, client *kgo.Client, names []string, listed map[string]groupRow, all *[]groupDescription) error {
	if len(names) == 0 {
		return nil
	}
	topics, err := kadm.NewClient(client).ListTopics(ctx)
	if err != nil {
		return fmt.Errorf("topics of streams groups: %w", err)
	}
	var failed []error
	for _, name := range lists.Set(names) {
		req, coordinator := kmsg.NewPtrStreamsGroupDescribeRequest(), listed[name].Coordinator
		req.Groups = []string{name}
		resp, err := req.RequestWith(ctx, client.Broker(int(coordinator)))
		if err == nil && len(resp.Groups) != 1 {
			err = fmt.Errorf("the response has %d groups, want 1", len(resp.Groups))
		} else if err == nil {
			err = admin.Err(resp.Groups[0].ErrorCode, resp.Groups[0].ErrorMessage)
		}
		if err != nil {
			failed = append(failed, fmt.Errorf("describe group %s: %w", name, err))
			continue
		}
		d := streamsGroup(&resp.Groups[0], topics)
		d.Coordinator = coordinator
		*all = append(*all, d)
	}
	return errors.Join(failed...)
}

// streamsGroup gives each member the partitions that its active tasks read.
func streamsGroup(g *kmsg.StreamsGroupDescribeResponseGroup, topics kadm.TopicDetails) groupDescription {
	d := groupDescription{Group: g.Group, Type: "streams", State: g.State, Epoch: &g.Epoch, Members: []memberRow{}}
	if d.Protocol = "sticky"; g.AssignorName != nil { // brokers that support only version 0 have no other assignor
		d.Protocol = *g.AssignorName
	}
	inputs := map[string][]string{}
	if g.Topology != nil {
		for _, s := range g.Topology.Subtopologies {
			inputs[s.SubtopologyID] = s.SourceTopics
			for _, t := range s.RepartitionSourceTopics {
				inputs[s.SubtopologyID] = append(inputs[s.SubtopologyID], t.Topic)
			}
		}
	}
	for _, m := range g.Members {
		row := memberRow{ID: m.MemberID, Instance: kafka.OrEmpty(m.InstanceID), Client: m.ClientID, Host: m.ClientHost, Epoch: &m.MemberEpoch}
		for _, tasks := range m.Assignment.ActiveTasks {
			for _, topic := range inputs[tasks.SubtopologyID] {
				// A subtopology can read several topics, and some may lack a task's partition.
				read := lists.Filter(tasks.Partitions, func(p int32) bool {
					return int(p) < len(topics[topic].Partitions)
				})
				d.assign(&row, topic, read, m.MemberID)
			}
		}
		d.Members = append(d.Members, row)
	}
	return d
}

const shareType = "share"

func describeShares(ctx context.Context, adm *kadm.Client, names []string, all *[]groupDescription) error {
	described, err := fetch.ByName(ctx, names, adm.DescribeShareGroups)
	failed := []error{err}
	for _, g := range described.Sorted() {
		if g.Err != nil {
			failed = append(failed, fmt.Errorf("describe group %s: %w", g.GroupID, g.Err))
			continue
		}
		d := groupDescription{Group: g.GroupID, Type: shareType, State: g.GroupState, Protocol: g.Assignor,
			Epoch: &g.GroupEpoch, Coordinator: g.Coordinator.NodeID, Members: []memberRow{}}
		for _, m := range g.Members {
			row := memberRow{ID: m.MemberID, Client: m.ClientID, Host: m.ClientHost, Epoch: &m.MemberEpoch}
			for topic, partitions := range m.Assignment {
				d.assign(&row, topic, slices.Collect(maps.Keys(partitions)), "")
			}
			d.Members = append(d.Members, row)
		}
		*all = append(*all, d)
	}
	return errors.Join(failed...)
}

// fetchOffsets returns the committed offsets of groups, which for share groups are their start
// offsets.
func fetchOffsets(ctx context.Context, adm *kadm.Client, all []groupDescription) (kadm.FetchOffsetsResponses, map[string]kadm.ShareOffsets) {
	fetched, shares := kadm.FetchOffsetsResponses{}, map[string]kadm.ShareOffsets{}
	var others []string
	for _, g := range all {
		if g.Type != shareType {
			others = append(others, g.Group)
			continue
		}
		starts, err := fetchStarts(ctx, adm, g.Group)
		fetched[g.Group], shares[g.Group] = kadm.FetchOffsetsResponse{Fetched: asCommitted(starts), Err: err}, starts
	}
	committed, _ := fetch.ByName(ctx, others, func(ctx context.Context, batch ...string) (kadm.FetchOffsetsResponses, error) {
		return adm.FetchManyOffsets(ctx, batch...), nil // each group has its own error
	})
	maps.Copy(fetched, committed)
	return fetched, shares
}

func fetchStarts(ctx context.Context, adm *kadm.Client, group string) (kadm.ShareOffsets, error) {
	described, err := adm.DescribeShareGroupOffsets(ctx, group)
	return described[group].Offsets, cmp.Or(err, described[group].Err)
}

func asCommitted(starts kadm.ShareOffsets) kadm.OffsetResponses {
	committed := kadm.OffsetResponses{}
	starts.Each(func(o kadm.ShareOffset) {
		committed.Add(kadm.OffsetResponse{Offset: kadm.Offset{Topic: o.Topic, Partition: o.Partition, At: o.StartOffset}, Err: o.Err})
	})
	return committed
}

// takeShareLag replaces the lag computed from start offsets with the lag that the coordinator
// reports, which excludes finished records.
func (g *groupDescription) takeShareLag(starts kadm.ShareOffsets) {
	g.TotalLag = 0
	for i := range g.Partitions {
		p := &g.Partitions[i]
		if o, ok := starts.Lookup(p.Topic, p.Partition); ok {
			p.Lag = min(p.Lag, o.Lag)
		}
		g.TotalLag += max(p.Lag, 0)
	}
}
