package httpapi

import (
	"cmp"
	"context"
	"maps"
	"net/http"
	"slices"
	"strconv"
	"strings"
	"sync"
	"time"

	"chronik/internal/base/kafka"
	"chronik/internal/cluster/metadata"
	"chronik/internal/node/auth"
	"chronik/internal/node/http/api"
	"chronik/internal/node/http/console"
)

// No node stores sessions, so the metadata list those that have ended early. A principal's list
// maps the ID of each such ticket to its expiry in seconds, after which the entry is removed.
//
// Any user can add entries, so the list is limited. The entry that is dropped for a new one comes
// back with the prefix andOlder, and then also ends the principal's tickets that expire before it.
const (
	logoutsMax = 64
	andOlder   = "<"
	logoutMax  = 10 * time.Second // longer than an election
)

type logouts map[string]string

func (l logouts) expiry(id string) int64 {
	seconds, _ := strconv.ParseInt(l[id], 10, 64) // written by changes
	return seconds
}

func (l logouts) end(t auth.Ticket) bool {
	for id := range l {
		if id == t.ID || strings.HasPrefix(id, andOlder) && t.Expires.Unix() <= l.expiry(id) {
			return true
		}
	}
	return false
}

// changes returns the entries to set, and as nil those to remove, for the logout of a ticket. No
// entry is removed while it matters, so the changes of concurrent logouts can be applied together.
func (l logouts) changes(t auth.Ticket, now time.Time) map[string]*string {
	values := map[string]*string{t.ID: new(strconv.FormatInt(t.Expires.Unix(), 10))}
	ids := slices.SortedFunc(maps.Keys(l), func(a, b string) int { return cmp.Or(cmp.Compare(l.expiry(a), l.expiry(b)), cmp.Compare(a, b)) })
	for i, id := range ids {
		switch left := len(ids) - i; {
		case l.expiry(id) <= now.Unix() || left >= logoutsMax:
			values[id] = nil
		case left == logoutsMax-1 && i > 0 && l.expiry(ids[i-1]) > now.Unix() && !strings.HasPrefix(id, andOlder):
			values[id], values[andOlder+id] = nil, new(l[id])
		}
	}
	return values
}

func logoutsOf(principal string) metadata.Resource {
	return metadata.Resource{Type: metadata.LogoutResource, Name: principal}
}

// ownLogouts are the logouts at this node that the cluster has not recorded.
type ownLogouts struct {
	mu struct {
		sync.Mutex
		byPrincipal map[string]logouts
	}
}

func (o *ownLogouts) add(principal string, t auth.Ticket) {
	o.mu.Lock()
	defer o.mu.Unlock()
	if o.mu.byPrincipal == nil {
		o.mu.byPrincipal = map[string]logouts{}
	}
	if o.mu.byPrincipal[principal] == nil {
		o.mu.byPrincipal[principal] = logouts{}
	}
	l := o.mu.byPrincipal[principal]
	for id, value := range l.changes(t, time.Now()) {
		if delete(l, id); value != nil {
			l[id] = *value
		}
	}
}

func (o *ownLogouts) end(principal string, t auth.Ticket) bool {
	o.mu.Lock()
	defer o.mu.Unlock()
	return o.mu.byPrincipal[principal].end(t)
}

func (s *Server) loggedOut(principal string, t auth.Ticket) bool {
	return logouts(s.components.Load().Metadata.Image().Config(logoutsOf(principal))).end(t) || s.ownLogouts.end(principal, t)
}

// Logout implements [console.Node].
func (n visitors) Logout(r *http.Request) (failed error) {
	for _, cookie := range r.CookiesNamed(console.SessionCookie) {
		c := n.components.Load()
		if c == nil {
			return &api.StatusError{Status: http.StatusServiceUnavailable, Text: errStarting.Error()}
		}
		ticket, ok := auth.OpenTicket(c.Metadata.Image(), cookie.Value)
		if !ok || !time.Now().Before(ticket.Expires) {
			continue
		}
		who := n.evidenced(r, ticket)
		if who == nil {
			continue
		}
		if err := c.recordLogout(r.Context(), who.principal, ticket); err != nil {
			n.opts.Logger.Warn("a logout holds only at this node, and until it stops", "principal", who.principal, "error", err)
			n.ownLogouts.add(who.principal, ticket)
			failed = &api.StatusError{Status: http.StatusServiceUnavailable, Text: cmp.Or(c.noController(), *kafka.Message(err))}
		}
	}
	return failed
}

func (c *Components) recordLogout(ctx context.Context, principal string, t auth.Ticket) error {
	if c.API == nil {
		return errStarting
	}
	ctx, cancel := context.WithTimeout(context.WithoutCancel(ctx), logoutMax) // the browser may be closed at once
	defer cancel()
	img, now, own := c.Metadata.Image(), time.Now(), logoutsOf(principal)
	cmd := metadata.SetConfig{Resource: own, Values: logouts(img.Config(own)).changes(t, now), Reason: "logout"}
	if err := c.API.Store.SetConfig(ctx, cmd, false); err != nil {
		return err
	}
	// A principal may never log out again, so each logout also removes one list that has expired.
	for r := range img.ConfiguredResources() {
		l := logouts(img.Config(r))
		current := func(id string) bool { return l.expiry(id) > now.Unix() }
		if r.Type == own.Type && r != own && !slices.ContainsFunc(slices.Collect(maps.Keys(l)), current) {
			cmd = metadata.SetConfig{Resource: r, Replace: true, Base: img.Offset(), Reason: "logouts have expired"}
			if err := c.API.Store.SetConfig(ctx, cmd, false); err != nil {
				c.server.opts.Logger.Warn("expired logouts were not removed; the next logout tries again", "principal", r.Name, "error", err)
			}
			break
		}
	}
	return nil
}
