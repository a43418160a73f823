package traffic

import (
	"cmp"
	"maps"
	"slices"

	"chronik/internal/node/api"
)

// MergeClients merges lists of topics, and keeps the first topicsMax topics by name, each with its
// first clientsMax writers and groups. A list may name a topic more than once. Since all lists are
// truncated in name order, merging the truncated lists of several nodes gives the same result as
// merging their full lists.
func MergeClients(lists []api.ClientsView, topicsMax, clientsMax int) api.ClientsView {
	v := api.ClientsView{Topics: []api.TopicClients{}, Missing: []string{}}
	topics, more := map[string]*api.TopicClients{}, false
	for _, list := range lists {
		v.Missing, more = append(v.Missing, list.Missing...), more || list.Next != ""
		for _, t := range list.Topics {
			all := topics[t.Topic]
			if all == nil {
				all = &api.TopicClients{Topic: t.Topic, Writers: []api.WriterView{}, Groups: []api.ReaderView{}}
				topics[t.Topic] = all
			}
			all.Writers, all.MoreWriters = append(all.Writers, t.Writers...), all.MoreWriters || t.MoreWriters
			all.Groups, all.MoreGroups = append(all.Groups, t.Groups...), all.MoreGroups || t.MoreGroups
		}
	}
	names := slices.Sorted(maps.Keys(topics))
	if len(names) > topicsMax {
		names, more = names[:topicsMax], true
	}
	for _, name := range names {
		t := topics[name]
		t.Writers = first(t.Writers, clientsMax, &t.MoreWriters, func(a, b api.WriterView) (int, int) {
			return cmp.Or(cmp.Compare(a.Client, b.Client), cmp.Compare(a.Principal, b.Principal)),
				b.LastWrite.Compare(a.LastWrite)
		})
		t.Groups = first(t.Groups, clientsMax, &t.MoreGroups, func(a, b api.ReaderView) (int, int) {
			return cmp.Or(cmp.Compare(a.Group, b.Group), cmp.Compare(a.GroupBase64, b.GroupBase64)),
				b.LastCommit.Compare(a.LastCommit)
		})
		v.Topics = append(v.Topics, *t)
	}
	if more && len(names) > 0 {
		v.Next = names[len(names)-1]
	}
	return v
}

// first sorts clients by name, keeps the newest report of each, and returns the first n. It sets
// more if there are others.
func first[T any](clients []T, n int, more *bool, compare func(a, b T) (byName, byAge int)) []T {
	slices.SortFunc(clients, func(a, b T) int {
		byName, byAge := compare(a, b)
		return cmp.Or(byName, byAge)
	})
	clients = slices.CompactFunc(clients, func(a, b T) bool {
		byName, _ := compare(a, b)
		return byName == 0
	})
	*more = *more || len(clients) > n
	return clients[:min(n, len(clients))]
}
