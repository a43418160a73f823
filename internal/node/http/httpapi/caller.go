package httpapi

import (
	"context"
	"net/http"
	"time"
)

// via is the way by which a request has reached the routes.
type via int

const (
	viaListener via = iota
	viaConsole      // from the console of this node
	viaPeer         // from another node; see forward.go
	vias
)

// consoleListener is the listener of clients that are visitors of the console.
const consoleListener = "console"

// caller is what the server knows about the client of one request. It travels in the request's
// context, where no client can set it. Only the request's goroutine changes it.
type caller struct {
	via       via
	visitor   bool   // of the console, on this node or on the node that has forwarded the request
	login     *login // nil until credentials have been checked, and for anonymous clients
	failed    error  // why the credentials were refused
	proxied   bool   // the browser seems to use a proxy; only via the console
	unchecked bool   // the node shows all metadata to the client, whatever its ACLs are
	describes bool   // the client may describe the cluster
	limited   bool   // the client may not describe the cluster, here or on the node that has forwarded the request

	ctx context.Context // of a read; nil for other requests
	end context.CancelFunc
}

type callerKey struct{}

func callerOf(r *http.Request) *caller { return callerIn(r.Context()) }

func callerIn(ctx context.Context) *caller {
	if c, ok := ctx.Value(callerKey{}).(*caller); ok {
		return c
	}
	return &caller{} // a request to a Guest
}

// as returns ctx for a request that does not come from the listener.
func as(ctx context.Context, c caller) context.Context {
	return context.WithValue(ctx, callerKey{}, &c)
}

// withCaller returns the request with a caller of its own, and a function to call when the request
// has ended.
func withCaller(r *http.Request) (*http.Request, context.CancelFunc) {
	given := callerOf(r)
	c := &caller{via: given.via, visitor: given.visitor, proxied: given.proxied, limited: given.limited, login: given.login}
	ctx, end := context.WithCancel(context.WithValue(r.Context(), callerKey{}, c))
	if isRead(r) {
		c.ctx, c.end = ctx, end
	}
	if c.login != nil {
		c.while(c.login.valid)
	}
	return r.WithContext(ctx), end
}

// accessCheck is the interval at which the access of a stream's client is checked again.
const accessCheck = time.Second

// while ends the context of a read soon after permitted has become false.
func (c *caller) while(permitted func() bool) {
	if c.ctx == nil {
		return
	}
	var check func()
	check = func() {
		switch {
		case c.ctx.Err() != nil:
		case permitted():
			time.AfterFunc(accessCheck, check)
		default:
			c.end()
		}
	}
	time.AfterFunc(accessCheck, check)
}

// forwarded reports whether a request comes from [Components.getFrom]. Its handler must not ask
// further nodes.
func forwarded(r *http.Request) bool { return callerOf(r).via == viaPeer }
