package standby

import (
	"context"
	"encoding/json"
	"fmt"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/remote/backup"
	"chronik/internal/remote/ownership"
	"chronik/internal/remote/restore"
)

// A promotion depends on more than the bucket: on the cut that the controller's node remembers, and
// on the commits in the leaders' logs. Its dry run, on any node, asks them for both.

// How long a dry run waits for the nodes' status, and for one node to search its logs.
const (
	copiedWait = 10 * time.Second
	searchWait = time.Minute
)

// logSearch asks a node to search its logs for commits that a cut lacks.
type logSearch struct {
	Cut  *backup.Cut   `json:"cut"`
	Logs []searchedLog `json:"logs"`
}

type searchedLog struct {
	Topic     string       `json:"topic"` // the topic ID, in hexadecimal
	Partition int32        `json:"partition"`
	End       kafka.Offset `json:"end"`
	Hazard    string       `json:"hazard,omitempty"` // only in the response
}

func (l searchedLog) id() kafka.TopicPartition {
	return kafka.TopicPartition{Topic: ownership.ParseTopicID(l.Topic), Partition: l.Partition}
}

// withoutClients returns a cut without its large parts, which a dry run does not use.
func withoutClients(c *backup.Cut) *backup.Cut {
	if c == nil {
		return nil
	}
	small := *c
	small.Groups = nil
	small.Producers = nil
	return &small
}

// Copied implements restore.Standby.
func (s *Service) Copied(ctx context.Context) restore.Copied {
	copied := restore.Copied{Ends: map[kafka.TopicPartition]kafka.Offset{}}
	copied.Cut, _ = s.currentCut()
	img := s.o.Store.Image()
	ctx, cancel := context.WithTimeout(ctx, copiedWait)
	defer cancel()
	nodes, problems := s.nodes(ctx, img)
	copied.Kept = keptLogs(nodes)
	copied.Differing = map[kafka.TopicPartition]*backup.Log{}
	for id, p := range leaders(nodes) {
		if p.Differs && len(p.Lineage) > 0 {
			copied.Differing[id] = &backup.Log{LeaderEpoch: p.LeaderEpoch, End: p.End, Lineage: p.Lineage}
		}
	}
	for _, n := range nodes {
		if n.Partitions == nil {
			problems = append(problems, "a node has not read the bucket since its start")
		}
		for _, p := range n.Partitions {
			copied.Ends[p.ID] = max(copied.Ends[p.ID], p.End)
		}
	}
	if cut, err := ask[*backup.Cut](ctx, s, s.o.Store.Controller(), askCut); err != nil {
		problems = append(problems, fmt.Sprintf("cannot ask the controller: %v", err))
	} else {
		copied.Cut = *cut
	}
	copied.Search = func(ctx context.Context, cut *backup.Cut) (map[kafka.TopicPartition]string, []string) {
		hazards := map[kafka.TopicPartition]string{}
		for _, n := range nodes {
			found, err := s.searchNode(ctx, n, cut)
			if err != nil {
				problems = append(problems, fmt.Sprintf("node %d: %v", n.Node, err))
			}
			for _, l := range found {
				hazards[l.id()] = l.Hazard
			}
		}
		return hazards, problems
	}
	return copied
}

// searchNode returns those logs in a node's status that have a hazard.
func (s *Service) searchNode(ctx context.Context, n *NodeStatus, cut *backup.Cut) ([]searchedLog, error) {
	if len(n.Partitions) == 0 {
		return nil, nil
	}
	search := logSearch{Cut: withoutClients(cut)}
	for _, p := range n.Partitions {
		search.Logs = append(search.Logs, searchedLog{Topic: p.ID.Topic.Hex(), Partition: p.Index, End: p.End})
	}
	request, err := json.Marshal(search)
	if err != nil {
		return nil, err
	}
	ctx, cancel := context.WithTimeout(ctx, searchWait)
	defer cancel()
	found, err := ask[[]searchedLog](ctx, s, n.Node, askSearch+string(request))
	return *found, err
}

func (s *Service) serveSearch(ctx context.Context, body []byte) ([]byte, error) {
	var request logSearch
	if err := json.Unmarshal(body, &request); err != nil {
		return nil, kafka.ErrInvalidRequest.With("search of a standby's logs: %v", err)
	}
	found := []searchedLog{}
	rule := s.Local().rule
	if !rule.applies(request.Cut) {
		return json.Marshal(found)
	}
	for _, l := range request.Logs {
		if err := ctx.Err(); err != nil {
			return nil, err
		}
		p, err := s.o.Replicas.Partition(l.id())
		if err != nil {
			return nil, err
		}
		switch search, err := rule.search(p, request.Cut, min(l.End, p.LogEnd())); {
		case err != nil:
			l.Hazard = uncheckedHazard(err)
		case search.Found:
			l.Hazard = restore.BeyondCutHazard
		default:
			continue
		}
		found = append(found, l)
	}
	return json.Marshal(found)
}
