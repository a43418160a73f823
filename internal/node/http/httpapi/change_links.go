package httpapi

import (
	"cmp"
	"context"
	"fmt"
	"strings"

	"chronik/internal/base/acl"
	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/link"
)

// link returns the link that the path names. All changes of links need the right to alter the
// cluster, with which a user can give any right to anybody.
func (c *changeRequest) link(ctx context.Context) (*metadata.Link, error) {
	if err := c.needs(acl.Alter); err != nil {
		return nil, err
	}
	c.catchUp(ctx)
	return c.Links.Find(ctx, c.http.PathValue("link"))
}

// auditLink adds a change to the audit log, and returns its error.
func (c *changeRequest) auditLink(err error, format string, args ...any) error {
	if !c.dryRun {
		c.audit(c.client, fmt.Sprintf(format, args...), err)
	}
	return err
}

// loginOf sets the kind of a link's login, and returns the properties that were sent, or nil.
func loginOf(l *metadata.Link, given *api.LinkLogin) (map[string]string, error) {
	switch {
	case given == nil:
	case given.OnNodes && len(given.Properties) > 0:
		return nil, refuseField("login", "want either properties or on_nodes")
	case given.OnNodes:
		l.Login = link.OwnLogin(l.Name)
	case len(given.Properties) == 0:
		l.Login = ""
	default:
		return given.Properties, nil
	}
	return nil, nil
}

func (c *changeRequest) putLink(ctx context.Context, l metadata.Link, given *api.LinkLogin, try bool) (v api.ResultView, err error) {
	sent, err := loginOf(&l, given)
	if err != nil {
		return v, err
	}
	plan, err := c.Links.Put(ctx, l, sent, try, c.dryRun)
	v.Link = &api.LinkResult{Name: l.Name}
	if plan != nil {
		v.Link.Problems, v.Link.Findings = plan.Problems, linkFindings(plan.Findings)
		for _, t := range plan.Follow {
			v.Link.Topics = append(v.Link.Topics, t.Name)
		}
	}
	if plan == nil && err != nil { // the addresses may be malformed, and contain a password
		return v, c.auditLink(err, "set up link %q", l.Name)
	}
	return v, c.auditLink(err, "set up link %q: source %s, topics %s", l.Name, strings.Join(l.Bootstrap, ","), strings.Join(l.Topics, ","))
}

func createLink(ctx context.Context, c *changeRequest, body *api.NewLink) (v api.ResultView, err error) {
	if err := c.needs(acl.Alter); err != nil {
		return v, err
	}
	l, err := newLink(body)
	if err != nil {
		return v, err
	}
	return c.putLink(ctx, l, body.Login, true)
}

func newLink(body *api.NewLink) (metadata.Link, error) {
	l := metadata.Link{
		Name: body.Name, Bootstrap: body.Source, Topics: body.Topics, Exclude: body.Exclude,
		BytesPerSecond: body.BytesPerSecond, TopicConfig: body.TopicConfig,
	}
	if l.Topics == nil {
		l.Topics = []string{"*"}
	}
	err := link.SetScope(&l, link.Scope(body.Scope))
	return l, err
}

func changeLink(ctx context.Context, c *changeRequest, body *api.LinkChange) (v api.ResultView, err error) {
	old, err := c.link(ctx)
	if err != nil {
		return v, err
	}
	l := *old
	if body.Source != nil {
		l.Bootstrap = body.Source
	}
	if body.Topics != nil {
		l.Topics = body.Topics
	}
	l.Exclude, l.BytesPerSecond = *cmp.Or(body.Exclude, &l.Exclude), *cmp.Or(body.BytesPerSecond, &l.BytesPerSecond)
	l.Paused = *cmp.Or(body.Paused, &l.Paused)
	if body.Scope != nil {
		if err := link.SetScope(&l, link.Scope(*body.Scope)); err != nil {
			return v, err
		}
	}
	// A link can be paused or slowed while its source does not respond.
	return c.putLink(ctx, l, body.Login, body.Source != nil || body.Login != nil || body.Topics != nil)
}

func deleteLink(ctx context.Context, c *changeRequest, body *api.LinkDeletion) (v api.ResultView, err error) {
	l, err := c.link(ctx)
	if err != nil {
		return v, err
	}
	for topic, t := range c.Metadata.Image().LinkedTopics(l.Name) {
		if body.Topics && t.State != metadata.LinkOpen {
			if err := c.mayDelete(topic.Name); err != nil {
				return v, err
			}
		}
	}
	r, err := c.Links.Delete(ctx, l.Name, body.Topics, c.dryRun)
	v.Link = &api.LinkResult{Name: l.Name, Topics: r.Topics, Warnings: r.Warnings, Account: linkAccount(r.Account)}
	return v, c.auditLink(err, "delete link %s, with its topics: %t", l.Name, body.Topics)
}

// mayDelete returns why DeleteTopics would refuse the client.
func (c *changeRequest) mayDelete(topic string) error {
	if err := c.checkAccess(c.client, acl.Delete, acl.Topic, topic); err != nil {
		return err
	}
	if !c.API.Config.Load().DeleteTopics {
		return kafka.ErrTopicDeletionDisabled.With("cannot delete topic %s: delete.topic.enable is false on this broker", topic)
	}
	return nil
}

func resumeLink(ctx context.Context, c *changeRequest, body *api.LinkResumption) (v api.ResultView, err error) {
	l, err := c.link(ctx)
	if err != nil {
		return v, err
	}
	img := c.Metadata.Image()
	topic, _, err := link.Linked(img, l.Name, body.Topic)
	if err != nil {
		return v, err
	}
	order := metadata.LinkOrder(cmp.Or(body.Action, string(metadata.OrderRetry)))
	cmd := metadata.ChangeLink{Link: l.Name, Reason: "chronik link resume: " + string(order)}
	v.Link = &api.LinkResult{Name: l.Name}
	switch order {
	case "recopy":
		if body.Partition != nil {
			return v, refuseField("partition", "recopy deletes all partitions of the topic; name only the topic")
		}
		if err := c.mayDelete(topic.Name); err != nil {
			return v, err
		}
		v.Link.Topics = []string{topic.Name}
		v.Link.Warnings, err = c.Links.Recopy(ctx, l.Name, topic.Name, c.dryRun)
		return v, c.auditLink(err, "delete topic %s of link %s, to copy it anew", topic.Name, l.Name)
	case metadata.OrderRetry, metadata.OrderSkip, metadata.OrderDiscard:
		for p := range topic.Partitions.All() {
			if id := topic.TopicPartition(p.Index); img.LinkedPartition(id).Stopped() && *cmp.Or(body.Partition, &p.Index) == p.Index {
				cmd.Orders, v.Link.Resumed = append(cmd.Orders, metadata.OrderPartition{Partition: id, Order: order}), append(v.Link.Resumed, p.Index)
			}
		}
		if cmd.Orders == nil {
			return v, kafka.ErrInvalidRequest.With("no such partition of topic %s has stopped; see `chronik link status`", topic.Name)
		}
	default:
		return v, refuseField("action", "want retry, skip, discard or recopy")
	}
	return v, c.auditLink(c.Links.Change(ctx, cmd, c.dryRun), "resume topic %s of link %s: %s %v", topic.Name, l.Name, order, v.Link.Resumed)
}
