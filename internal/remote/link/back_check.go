package link

import (
	"cmp"
	"context"
	"errors"
	"fmt"
	"slices"
	"strconv"
	"strings"

	"github.com/twmb/franz-go/pkg/kerr"
	"github.com/twmb/franz-go/pkg/kmsg"

	"chronik/internal/base/acl"
	"chronik/internal/base/rangeread"
	"chronik/internal/cluster/metadata"
)

// checkReturn checks whether a return would fail or do harm, while clients can still write here.
func (c *steps) checkReturn(ctx context.Context, img *metadata.Image, topics []linkedTopic) error {
	cleaned, err := c.cleaned(ctx, topics)
	if err != nil {
		return err
	}
	grown, err := c.grownBeforeReturn(ctx, img, topics)
	if err != nil {
		return err
	}
	reading, err := c.checkGroupsThere(ctx, topics)
	if err != nil {
		return err
	}
	barred, err := c.checkWriting(ctx, topics)
	if err != nil {
		return err
	}
	for _, harm := range []string{cleaned, grown, reading, barred} {
		if harm != "" && !c.Force {
			return refusal("%s; --force accepts that", harm)
		} else if harm != "" {
			c.warn("%s", harm)
		}
	}
	c.warnOfSchemas(ctx)
	return c.warnOfSizes(ctx, topics)
}

// grownBeforeReturn describes where other producers have written at the source since the cutover;
// "" if nowhere. A copy of this cluster counts as such a producer.
func (c *steps) grownBeforeReturn(ctx context.Context, img *metadata.Image, topics []linkedTopic) (string, error) {
	ends, err := c.source.Offsets(ctx, Latest, partitionsOf(topics...))
	var where []string
	for _, t := range topics {
		known, _ := knownEnds(img, t) // none while a cancellation is incomplete
		for i, from := range known {
			if n := (Name{t.Name, int32(i)}); ends[n] > from {
				where = append(where, fmt.Sprintf("%s offsets %d to %d", n, from, ends[n]-1))
			}
		}
	}
	if where == nil {
		return "", err
	}
	return fmt.Sprintf("the source has got records since the cutover (%s): returned groups skip them, "+
		"and if a copy of this cluster has returned them, the source gets them twice", some(where)), err
}

// checkGroupsThere returns an error if the source would refuse a group's offsets. The string is a
// warning about the groups that have members at the source; "" if none has.
func (c *steps) checkGroupsThere(ctx context.Context, topics []linkedTopic) (string, error) {
	offsets, err := c.ownGroups(ctx, topics)
	if err != nil || len(offsets) == 0 {
		return "", err
	}
	var ids []string
	for _, all := range offsets {
		for _, o := range all {
			ids = append(ids, o.group)
		}
	}
	slices.Sort(ids)
	ids = slices.Compact(ids)
	if denied, err := c.source.deniedGroups(ctx, ids); err != nil {
		return "", err
	} else if denied != nil {
		return "", refusal("the link's login lacks READ at the source on the groups %s; allow that, "+
			"or leave them out with `chronik link update --groups`", someOf(denied))
	}
	groups, err := c.source.groups(ctx, ScopeOf(c.link))
	if err != nil {
		return "", fmt.Errorf("list the groups of the source: %w", err)
	}
	groups = slices.DeleteFunc(groups, func(g *sourceGroup) bool { return !has(ids, g.id) })
	busy, err := c.source.withMembers(ctx, groups)
	if busy == nil {
		return "", err
	}
	return fmt.Sprintf("the groups %s have members at the source, which would read all returned records again unless you stop them", someOf(busy)), err
}

// deniedGroups returns the groups for which the source says that the login cannot commit offsets.
func (s *Source) deniedGroups(ctx context.Context, ids []string) (denied []string, err error) {
	for part := range slices.Chunk(ids, groupsPerRequest) {
		req := kmsg.NewPtrDescribeGroupsRequest()
		req.Groups, req.IncludeAuthorizedOperations = part, true
		for _, shard := range s.RequestSharded(ctx, req) {
			resp, _ := shard.Resp.(*kmsg.DescribeGroupsResponse)
			if asked, ok := shard.Req.(*kmsg.DescribeGroupsRequest); ok && errors.Is(shard.Err, kerr.GroupAuthorizationFailed) {
				denied = append(denied, asked.Groups...)
			} else if resp == nil {
				return nil, fmt.Errorf("describe the source's groups: %w", cmp.Or(shard.Err, rangeread.ErrNoAnswer))
			} else {
				denied = appendDenied(denied, resp)
			}
		}
	}
	return denied, nil
}

func appendDenied(ids []string, resp *kmsg.DescribeGroupsResponse) []string {
	for _, g := range resp.Groups {
		lacksRead := g.ErrorCode == 0 && g.AuthorizedOperations > 0 && g.AuthorizedOperations&(1<<acl.Read) == 0
		if lacksRead || g.ErrorCode == kerr.GroupAuthorizationFailed.Code {
			ids = append(ids, g.Group)
		}
	}
	return ids
}

// checkWriting describes where the source would refuse the link's records; "" if nowhere. A fence
// hides the login's permissions, so they are inferred from the other ACLs. If that is wrong, the
// first record is refused, and the fence is restored.
func (c *steps) checkWriting(ctx context.Context, topics []linkedTopic) (string, error) {
	may, err := c.source.permissions(ctx, namesOf(topics))
	if err != nil {
		return "", err
	}
	rules, _ := c.source.rulesOn(ctx, acl.Topic) // without them, only the login's permissions tell
	mayAlter := c.source.mayAlter(ctx) == nil
	var stay, barred []string
	for _, t := range topics {
		_, fenced := coverage(rules, t.Name)
		lifts := t.Notes[fenceNote] != "" && mayAlter
		if fenced && !lifts {
			stay = append(stay, t.Name)
		}
		if own, said := may[t.Name]; said && !own.has(acl.Write) && (!lifts || rulesBarWrites(rules, t.Name, c.source.principal())) {
			barred = append(barred, t.Name)
		}
	}
	var text string
	if stay != nil {
		text = fmt.Sprintf("the source has a rule DENY WRITE for %s that this link has not made or may not remove; remove it there: %s", acl.AnyPrincipal, some(stay))
	}
	if barred != nil {
		return strings.TrimSuffix(fmt.Sprintf("%s (%s); %s", mayNotWrite, some(barred), text), "; "), nil
	}
	if stay != nil {
		c.warn("%s", text)
	}
	return "", nil
}

// checkWritingAgain repeats checkWriting for a return that has begun, so that the fences stay while
// the source would refuse its records.
func (c *steps) checkWritingAgain(ctx context.Context, topics []linkedTopic) error {
	topics = slices.DeleteFunc(topics, func(t linkedTopic) bool { return t.Notes[fenceNote] == "" })
	if len(topics) == 0 || c.Force {
		return nil
	}
	barred, err := c.checkWriting(ctx, topics)
	if barred != "" {
		return refusal("%s; --force accepts that", barred)
	}
	return err
}

// warnOfSchemas names the schemas that were registered here, which a return does not send.
func (c *steps) warnOfSchemas(ctx context.Context) {
	if _, own, err := c.s.newCopier(c.link, c.source).ownSchemas(ctx); err != nil {
		c.warn("cannot tell whether the source lacks schemas of this cluster: %s", text(err))
	} else if own != nil {
		c.warn("schemas are not returned; if returned records use these, import them into the source's registry with their IDs: %s", some(own))
	}
}

// warnOfSizes warns about topics whose records may be too large for the source.
func (c *steps) warnOfSizes(ctx context.Context, topics []linkedTopic) error {
	configs, err := c.source.TopicConfigs(ctx, namesOf(topics))
	var smaller []string
	for _, t := range topics {
		here, _ := strconv.Atoi(t.Config[sizeKey]) // 0 if it is not set
		if there, err := strconv.Atoi(configs[t.Name].Values[sizeKey]); err == nil && there < here {
			smaller = append(smaller, t.Name)
		}
	}
	if smaller != nil {
		c.warn("%s is lower at the source, which refuses larger records: %s", sizeKey, some(smaller))
	}
	return err
}
