package httpapi

import (
	"context"
	"slices"

	"chronik/internal/base/acl"
	"chronik/internal/node/http/api"
	"chronik/internal/remote/link"
)

// checkLink changes nothing. It needs the rights of a change because the node connects to an
// address that the client names.
func checkLink(ctx context.Context, c *changeRequest, body *api.NewLink) (v api.ResultView, err error) {
	c.dryRun = true
	if err := c.needs(acl.Alter); err != nil {
		return v, err
	}
	l, err := newLink(body)
	if err != nil {
		return v, err
	}
	sent, err := loginOf(&l, body.Login)
	if err != nil {
		return v, err
	}
	r, err := c.Links.Check(ctx, l, sent)
	if err != nil {
		return v, err
	}
	v.Check = &api.LinkCheck{
		Possible: !slices.ContainsFunc(r.Findings, func(f link.Finding) bool { return f.Severity == link.Blocker }),
		Cluster:  r.ClusterID, Brokers: r.Brokers, Version: r.Version, Topics: []api.CheckedTopic{},
		Bytes: r.Bytes, Replicas: r.Replicas, DiskBytes: r.DiskBytes, BucketBytes: r.BucketBytes, FreeBytes: r.FreeBytes,
		BytesPerSecond: r.BytesPerSecond, Growth: r.Growth, Seconds: r.Seconds,
		Groups: r.Groups, Rules: r.Rules, Quotas: r.Quotas, Subjects: r.Subjects,
		Users: append([]string{}, r.Users...), Findings: linkFindings(r.Findings),
	}
	for _, t := range r.Topics {
		v.Check.Topics = append(v.Check.Topics, api.CheckedTopic(t))
	}
	return v, nil
}

func linkFindings(found []link.Finding) []api.LinkFinding {
	all := []api.LinkFinding{}
	for _, f := range found {
		all = append(all, api.LinkFinding{Severity: string(f.Severity), About: f.About, Text: f.Text})
	}
	return all
}

// accountForLink changes nothing, like checkLink.
func accountForLink(ctx context.Context, c *changeRequest, body *api.LinkAccounting) (v api.ResultView, err error) {
	c.dryRun = true
	l, err := c.link(ctx)
	if err != nil {
		return v, err
	}
	account := c.Links.Account
	if body.Back {
		account = c.Links.ReturnAccount
	}
	items, err := account(ctx, l.Name, body.Topics)
	v.Link = &api.LinkResult{Name: l.Name, Account: linkAccount(items)}
	return v, err
}

func linkAccount(items []link.Item) (all []api.LinkItem) {
	for _, it := range items {
		all = append(all, api.LinkItem{Part: it.Part, Outcome: string(it.Outcome), Why: it.Why, Names: it.Names})
	}
	return all
}
