package link

import (
	"context"
	"crypto/sha256"
	"encoding/base64"
	"fmt"
	"maps"
	"slices"
	"strings"

	"chronik/internal/cluster/metadata"
)

// ownership divides this cluster's topics and groups into those that a link feeds and the cluster's
// own. Copying must never affect the latter.
//
// Suppose that this cluster already has a topic "payments", and the source has an ACL that lets
// User:reports read all topics. Copied as it is, that ACL would open "payments" to that user. So an
// ACL that covers own topics or groups is narrowed to the linked ones, or left out and reported.
type ownership struct {
	img    *metadata.Image
	link   *metadata.Link // as in img, if it exists
	topics names
	groups names // only after addGroups
	// moved is true once the cutover of any topic has begun. From then on, something that
	// disappears at the source may have been removed by an operator who is shutting the source
	// down.
	moved bool
}

// names are sorted lists of topics or groups. A topic counts as own after its cutover, and so does
// a group that reads an own topic.
type names struct{ linked, own []string }

// newOwnership returns the ownership for a link, as if the link also fed the planned topics.
func newOwnership(img *metadata.Image, l *metadata.Link, planned []string) *ownership {
	e := &ownership{img: img, link: l, topics: names{linked: slices.Clone(planned)}}
	if now := img.Link(l.Name); now != nil && now.Created.Equal(l.Created) {
		e.link = now
	}
	for topic := range img.Topics() {
		t := img.LinkedTopic(topic.ID)
		ours := t != nil && t.Link == l.Name
		if e.moved = e.moved || ours && t.State != metadata.LinkFollowing; ours && t.State.Fed() {
			e.topics.linked = append(e.topics.linked, topic.Name)
		} else if !topic.Internal && !slices.Contains(planned, topic.Name) {
			e.topics.own = append(e.topics.own, topic.Name)
		}
	}
	slices.Sort(e.topics.linked)
	slices.Sort(e.topics.own)
	return e
}

// shared reports whether this cluster has topics of its own, and so clients besides those that
// migrate with the link.
func (e *ownership) shared() bool { return len(e.topics.own) > 0 }

// addGroups classifies groups as own or linked, by the topics in which they have offsets.
func (e *ownership) addGroups(groups map[string][]string) {
	for _, id := range slices.Sorted(maps.Keys(groups)) {
		switch {
		case slices.ContainsFunc(groups[id], func(topic string) bool { return has(e.topics.own, topic) }):
			e.groups.own = append(e.groups.own, id)
		case slices.ContainsFunc(groups[id], func(topic string) bool { return has(e.topics.linked, topic) }):
			e.groups.linked = append(e.groups.linked, id)
		}
	}
}

func has(sorted []string, name string) bool {
	_, ok := slices.BinarySearch(sorted, name)
	return ok
}

// withPrefix returns the names in sorted that begin with prefix.
func withPrefix(sorted []string, prefix string) []string {
	from, _ := slices.BinarySearch(sorted, prefix)
	n, _ := slices.BinarySearchFunc(sorted[from:], prefix, func(name, prefix string) int {
		if strings.HasPrefix(name, prefix) {
			return -1
		}
		return 1
	})
	return sorted[from : from+n]
}

// ledger has the hashes of the ACLs or quotas that a link has created in this cluster. The link
// changes only those, and does not recreate one that an operator has removed.
type ledger map[[8]byte]bool

func (e *ownership) ledger(kind string) ledger {
	l := ledger{}
	all, _ := base64.RawStdEncoding.DecodeString(e.link.Options[metadata.LinkCopiedPrefix+kind]) // from String
	for ; len(all) >= 8; all = all[8:] {
		l[[8]byte(all)] = true
	}
	return l
}

// hashOf returns the hash of an ACL or a quota. It must not change, because ledgers are stored in
// the metadata.
func hashOf(fields ...string) [8]byte {
	var b []byte
	for _, field := range fields {
		b = fmt.Appendf(b, "%d:%s", len(field), field)
	}
	sum := sha256.Sum256(b)
	return [8]byte(sum[:])
}

func (l ledger) String() string {
	var all []byte
	for _, hash := range slices.SortedFunc(maps.Keys(l), func(a, b [8]byte) int { return slices.Compare(a[:], b[:]) }) {
		all = append(all, hash[:]...)
	}
	return base64.RawStdEncoding.EncodeToString(all)
}

// commitAccess commits a change of ACLs or quotas together with the next ledger, unless nothing
// changes.
func (c *copier) commitAccess(ctx context.Context, e *ownership, change metadata.CopyAccess, next ledger) error {
	change.Base, change.Copied = e.link.Offset, next.String()
	if len(change.Add)+len(change.Remove)+len(change.Quotas) == 0 && change.Copied == e.link.Options[metadata.LinkCopiedPrefix+change.Kind] {
		return nil
	}
	return c.Change(ctx, metadata.ChangeLink{Link: c.link.Name, Reason: "as in the source of link " + c.link.Name, Access: &change}, false)
}
